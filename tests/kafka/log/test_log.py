"""A partition's log as its leader and its followers use it."""

from pathlib import Path
from typing import Any

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError, OffsetOutOfRangeError
from corral.kafka.log.partition_log import LastStop, Origin, PartitionLog
from corral.kafka.log.retention import retain
from tests.support.kafka.record_batches import batch, content, everything, from_producer, marker
from tests.support.kafka.time_search import offset_for_time, offset_of_largest_timestamp


def opened(directory: Path, last_stop: LastStop | None = None, **settings: Any) -> PartitionLog:
    return PartitionLog.open(directory / "t-0", LogConfig(**settings), now_ms=0, last_stop=last_stop)


def filled(directory: Path, count: int = 10, **settings: Any) -> PartitionLog:
    """One record a batch, and with the default settings one second between them. All is replicated."""
    log = opened(directory, **settings)
    for value in range(count):
        log.append(batch(b"%d" % value, timestamp=1000 * value), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(count)
    return log


SIZE = len(batch(b"0"))


def test_what_is_appended_can_be_read_also_after_opening_again(tmp_path: Path) -> None:
    log = opened(tmp_path)
    assert log.append(batch(b"a", b"b"), leader_epoch=0, now_ms=0)[:2] == (0, 1)
    assert log.append(batch(b"c"), leader_epoch=0, now_ms=0)[:2] == (2, 2)
    log.close()
    for last_stop in (LastStop(is_clean=True), LastStop()):
        log = opened(tmp_path, last_stop)
        assert (log.start_offset, log.end_offset) == (0, 3)
        assert content(log.read(1, 1000, 3, at_least_one=True)) == [(0, b"a"), (1, b"b"), (2, b"c")]
        assert content(log.read(2, 1000, 3, at_least_one=True)) == [(2, b"c")]
        assert log.leader_epochs.end_of(0) == (0, 3)
        log.close()


def test_a_read_returns_whole_batches_up_to_its_limits(tmp_path: Path) -> None:
    log = filled(tmp_path, 3)
    assert content(log.read(0, 1000, 2, at_least_one=True)) == [(0, b"0"), (1, b"1")]
    assert content(log.read(0, 2 * SIZE + 1, 3, at_least_one=True)) == [(0, b"0"), (1, b"1")]
    assert content(log.read(1, 1, 3, at_least_one=True)) == [(1, b"1")]
    assert content(log.read(1, 1, 3, at_least_one=False)) == []
    assert content(log.read(3, 1000, 3, at_least_one=True)) == []
    with pytest.raises(OffsetOutOfRangeError):
        log.read(4, 1000, 3, at_least_one=True)
    log.close()


def test_segments_roll_by_size_and_by_time(tmp_path: Path) -> None:
    log = filled(tmp_path, segment_bytes=3 * SIZE)
    assert [segment.base_offset for segment in log.segments] == [0, 3, 6, 9]
    assert everything(log) == [(value, b"%d" % value) for value in range(10)]
    log.close()
    log = filled(tmp_path / "by time", segment_ms=4000)
    assert [segment.base_offset for segment in log.segments] == [0, 5]
    log.close()


def test_a_slice_can_be_sent_after_its_segment_is_deleted(tmp_path: Path) -> None:
    log = filled(tmp_path, segment_bytes=3 * SIZE, retention_bytes=0)
    found = log.read(0, 1000, 10, at_least_one=True)
    assert retain(log, now_ms=10_000) == 4
    assert (log.start_offset, log.end_offset, log.size) == (10, 10, 0)
    assert content(found) == [(0, b"0"), (1, b"1"), (2, b"2")]
    log.close()


def test_retention_keeps_what_is_new_small_enough_or_not_replicated(tmp_path: Path) -> None:
    log = filled(tmp_path, segment_bytes=3 * SIZE, retention_ms=6000)
    # The newest record of the first segment is from second 2, that of the second one from second 5.
    assert retain(log, now_ms=8000) == 0
    assert retain(log, now_ms=8001) == 1
    assert (log.start_offset, log.leader_epochs.entries) == (3, [(0, 3)])
    log.config = LogConfig(segment_bytes=3 * SIZE, retention_bytes=5 * SIZE)
    assert retain(log, now_ms=0) == 0
    log.config = LogConfig(segment_bytes=3 * SIZE, retention_bytes=4 * SIZE)
    assert retain(log, now_ms=0) == 1
    log.high_watermark = 8
    log.config = LogConfig(retention_ms=0)
    assert retain(log, now_ms=10**9) == 0
    log.close()


def test_deleted_records_are_gone_at_once_and_their_files_later(tmp_path: Path) -> None:
    log = filled(tmp_path, segment_bytes=3 * SIZE)
    log.config = LogConfig(cleanup_policy=frozenset({"compact"}))
    log.delete_before(4)
    with pytest.raises(OffsetOutOfRangeError):
        log.read(3, 1000, 10, at_least_one=True)
    assert everything(log)[0] == (4, b"4")
    assert retain(log, now_ms=0) == 1
    assert [segment.base_offset for segment in log.segments] == [3, 6, 9]
    with pytest.raises(OffsetOutOfRangeError):
        log.delete_before(11)
    log.close()


@pytest.mark.parametrize("offset", range(11))
def test_a_follower_truncates_and_goes_on(tmp_path: Path, offset: int) -> None:
    log = filled(tmp_path, segment_bytes=3 * SIZE)
    log.truncate_to(offset)
    assert log.end_offset == offset
    log.append_as_follower(batch(b"new", offset=offset, leader_epoch=3), now_ms=0)
    expected = [*((value, b"%d" % value) for value in range(offset)), (offset, b"new")]
    assert everything(log) == expected
    assert log.leader_epochs.entries == [(0, 0)] * (offset > 0) + [(3, offset)]
    log.close()
    log = opened(tmp_path, LastStop(is_clean=True))
    assert everything(log) == expected
    log.close()


def test_a_batch_with_records_on_both_sides_of_a_cut_goes_as_a_whole(tmp_path: Path) -> None:
    log = opened(tmp_path)
    for _ in range(3):
        log.append(batch(b"a", b"b", b"c"), leader_epoch=0, now_ms=0)
    log.advance_high_watermark(9)
    log.delete_before(4)
    log.truncate_to(7)
    assert (log.end_offset, everything(log)) == (6, [(4, b"b"), (5, b"c")])
    log.truncate_to(5)
    assert (log.start_offset, log.end_offset, everything(log)) == (3, 3, [])
    log.append_as_follower(batch(b"new", offset=3), now_ms=0)
    assert everything(log) == [(3, b"new")]
    log.close()


def test_a_follower_keeps_only_the_good_batches_of_an_answer(tmp_path: Path) -> None:
    batches = [batch(b"%d" % value, offset=value, timestamp=value) for value in range(10)]
    log = opened(tmp_path, segment_ms=4)
    # A new segment begins in the middle, because of the time of its first record.
    log.append_as_follower(b"".join(batches[:6]), now_ms=0)
    assert [(each.base_offset, each.size) for each in log.segments] == [(0, 5 * SIZE), (5, SIZE)]
    damaged = bytearray(b"".join(batches[6:]))
    damaged[3 * SIZE - 1] ^= 1
    with pytest.raises(AppendError):
        log.append_as_follower(damaged, now_ms=0)
    log.append_as_follower(batches[8] + batches[9][:-1], now_ms=0)
    expected = [(value, b"%d" % value) for value in range(9)]
    for last_stop in (LastStop(is_clean=True), LastStop()):
        assert everything(log) == expected
        assert sum(path.stat().st_size for path in (tmp_path / "t-0").glob("*.log")) == 9 * SIZE
        log.close()
        log = opened(tmp_path, last_stop)
    log.close()


def test_an_aborted_transaction_whose_end_was_cut_off_may_be_committed(tmp_path: Path) -> None:
    log = opened(tmp_path)
    for _ in range(2):
        log.append(from_producer(0, b"x", producer=log.end_offset, in_transaction=True), leader_epoch=0, now_ms=0)
        producer = log.end_offset - 1
        log.append(marker(commit=False, producer=producer), leader_epoch=0, now_ms=0, origin=Origin.COORDINATOR)
    log.advance_high_watermark(3)
    assert log.aborted_transactions(0, 10) == [(0, 0), (2, 2)]
    log.truncate_to(3)
    assert log.aborted_transactions(0, 10) == [(0, 0)]
    assert (log.last_stable_offset, log.first_unstable_offset) == (2, 2)
    log.append(marker(commit=True, producer=2), leader_epoch=1, now_ms=0, origin=Origin.COORDINATOR)
    log.advance_high_watermark(4)
    assert (log.last_stable_offset, log.aborted_transactions(0, 10)) == (4, [(0, 0)])
    log.truncate_to(1)
    assert log.aborted_transactions(0, 10) == []
    log.close()


def test_a_follower_starts_again_where_the_leader_begins(tmp_path: Path) -> None:
    log = filled(tmp_path)
    log.restart_at(50)
    log.append_as_follower(batch(b"a", offset=52, leader_epoch=1) + batch(b"b", offset=55)[:-1], now_ms=0)
    assert (log.start_offset, log.end_offset, everything(log)) == (50, 53, [(52, b"a")])
    log.close()


def test_offsets_may_be_far_apart(tmp_path: Path) -> None:
    """An index has 31 bits for an offset, counted from the start of its segment."""
    log = opened(tmp_path)
    far = [3 * 2**30, 3 * 2**30 + 1, 6 * 2**30]
    for offset in far:
        log.append_as_follower(batch(bytes(5000), offset=offset), now_ms=0)
    log.roll(0)
    assert [segment.base_offset for segment in log.segments] == [far[0], far[2], far[2] + 1]
    assert [offset for offset, _ in everything(log)] == far
    log.close()


def test_records_are_found_by_time(tmp_path: Path) -> None:
    log = filled(tmp_path, 300, segment_bytes=100 * SIZE, index_interval_bytes=0)
    for offset in (0, 1, 99, 100, 250, 299):
        found = offset_for_time(log, 1000 * offset - 999 if offset else 0, 300)
        assert found is not None
        assert found == (1000 * offset, offset, 0)
    assert offset_for_time(log, 299_001, 300) is None
    assert offset_for_time(log, 250_000, 250) is None
    log.append(batch(b"late", timestamp=5), leader_epoch=1, now_ms=0)
    assert offset_of_largest_timestamp(log, 301) == (299_000, 299, 0)
    log.delete_before(120)
    assert offset_for_time(log, 0, 301) == (120_000, 120, 0)
    log.close()


def test_indexes_written_in_parts_find_every_offset(tmp_path: Path) -> None:
    log = filled(tmp_path, 2000, index_interval_bytes=0)
    for last_stop in (None, LastStop(is_clean=True)):
        if last_stop is not None:
            log.close()
            log = opened(tmp_path, last_stop)
        for offset in (*range(0, 2000, 37), *range(1999, 0, -111)):
            assert content(log.read(offset, SIZE + 10, 2000, at_least_one=True)) == [(offset, b"%d" % offset)]
    # What was read from the index does not survive a truncation.
    log.read(900, SIZE, 2000, at_least_one=True)
    log.truncate_to(800)
    for offset in range(800, 1500):
        log.append(batch(b"another %d" % offset), leader_epoch=1, now_ms=0)
    for offset in range(790, 1500, 7):
        value = b"another %d" % offset if offset >= 800 else b"%d" % offset
        assert content(log.read(offset, 1, 1500, at_least_one=True)) == [(offset, value)]
    log.close()
