"""Segments whose batch headers have a wrong largest timestamp, as earlier versions stored them."""

import random
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from corral.kafka.log.cleaner.cleaner import find_candidate
from corral.kafka.log.config import LogConfig
from corral.kafka.log.context import LogContext
from corral.kafka.log.dirs.timestamp_checker import TimestampChecker
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.recovery import checked_times
from corral.kafka.log.retention import retain
from corral.kafka.records.compression import Codec
from tests.support.kafka.compaction import batches, compact
from tests.support.kafka.odd_batches import NOW_MS, packed, record
from tests.support.kafka.record_batches import everything
from tests.support.kafka.time_search import offset_for_time, offset_of_largest_timestamp
from tests.support.kafka.unchecked_segments import CONFIG, HOUR_MS, reopen, write_unchecked

OLD_MS = NOW_MS - 5 * HOUR_MS
OLD = packed(record(0), base_timestamp=OLD_MS, max_timestamp=OLD_MS)
FRESH = {
    "-1": packed(record(0)),
    "-1, compressed": packed(record(0), codec=Codec.SNAPPY),
    "that of the first record": packed(record(0), record(1, 5 * HOUR_MS), base_timestamp=OLD_MS, max_timestamp=OLD_MS),
    "too large": packed(record(0), codec=Codec.ZSTD, max_timestamp=2**62),
}
"""Batches whose newest record is of now, by what their header claims."""


class StepWorker:
    """Runs its jobs when the test says so."""

    def __init__(self) -> None:
        self.jobs: list[tuple[Callable[[], object], Callable[[], None]]] = []

    def submit(self, job: Callable[[], object], done: Callable[[], None]) -> None:
        self.jobs.append((job, done))

    def step(self) -> None:
        job, done = self.jobs.pop(0)
        job()
        done()

    def finish(self) -> None:
        for _ in range(1000):
            if self.jobs:
                self.step()
        assert not self.jobs


def with_checker(directory: Path, config: LogConfig = CONFIG) -> tuple[PartitionLog, StepWorker]:
    worker: Any = StepWorker()
    return reopen(directory, config, check_timestamps=TimestampChecker(LogContext(), worker).submit), worker


@pytest.mark.parametrize("is_clean", [True, False])
@pytest.mark.parametrize("claim", FRESH)
def test_retention_goes_by_the_records(tmp_path: Path, claim: str, is_clean: bool) -> None:
    write_unchecked(tmp_path, [OLD], [OLD, FRESH[claim], OLD], [OLD, FRESH[claim]])
    files = {path: path.read_bytes() for path in sorted(tmp_path.glob("*.log"))[1:]}
    log = reopen(tmp_path, is_clean=is_clean)
    assert retain(log, NOW_MS + HOUR_MS) == 1
    assert files == {path: path.read_bytes() for path in files}
    assert retain(log, NOW_MS + HOUR_MS + 1) == 2


def test_nothing_expires_by_time_before_it_is_checked_and_a_restart_keeps_the_result(tmp_path: Path) -> None:
    write_unchecked(tmp_path, [OLD], [OLD, FRESH["-1"]], [OLD])
    log, worker = with_checker(tmp_path)
    assert retain(log, NOW_MS) == 0
    worker.finish()
    log.close()
    log, worker = with_checker(tmp_path)
    assert (retain(log, NOW_MS), worker.jobs) == (1, [])


@pytest.mark.parametrize("content", ["", "[]", '{"version": 2, "end_offset": 99, "segments": {}}'])
def test_an_unusable_file_vouches_for_nothing(tmp_path: Path, content: str) -> None:
    write_unchecked(tmp_path, [OLD, FRESH["-1"]])
    (tmp_path / checked_times.FILE).write_text(content)
    assert retain(reopen(tmp_path), NOW_MS) == 0


def test_local_retention_of_a_tiered_topic_goes_by_the_records(tmp_path: Path) -> None:
    write_unchecked(tmp_path, [OLD], [OLD, FRESH["-1"]], [OLD])
    log = reopen(tmp_path, replace(CONFIG, retention_ms=-1, local_retention_ms=HOUR_MS))
    log.copied_end = 3
    assert retain(log, NOW_MS) == 1


@pytest.mark.parametrize("ending", ["none", "stop", "crash"])
@pytest.mark.parametrize("claim", FRESH)
def test_a_follower_does_not_trust_what_it_copies(tmp_path: Path, claim: str, ending: str) -> None:
    config = replace(CONFIG, segment_ms=2**63 - 1)
    log = reopen(tmp_path, config)
    for _ in range(3):
        log.append(OLD, leader_epoch=0, now_ms=NOW_MS)
    log.close()
    log = reopen(tmp_path, config)
    log.truncate_to(1)
    log.append_as_follower((1).to_bytes(8) + FRESH[claim][8:], now_ms=NOW_MS)
    log.advance_high_watermark(log.end_offset)
    if ending == "stop":
        log.close()
    if ending != "none":
        log = reopen(tmp_path, config, is_clean=ending == "stop")
    assert offset_for_time(log, NOW_MS, log.end_offset) == (NOW_MS, log.end_offset - 1, -1)
    assert retain(log, NOW_MS + HOUR_MS) == 0
    assert retain(log, NOW_MS + HOUR_MS + 1) == 1


def test_a_check_ends_although_the_log_grows_and_counts_for_nothing_after_a_truncation(tmp_path: Path) -> None:
    write_unchecked(tmp_path, [OLD, OLD])
    log, worker = with_checker(tmp_path)
    ended: list[bool] = []
    log.check_timestamps(lambda: ended.append(True))
    log.truncate_to(1)
    log.append_as_follower((1).to_bytes(8) + FRESH["-1"][8:], now_ms=NOW_MS)
    worker.step()
    assert (log.segments[0].largest_record_timestamp, ended) == (None, [])
    log.append(OLD, leader_epoch=0, now_ms=NOW_MS)
    worker.step()
    assert (log.largest_timestamp, ended, worker.jobs) == (NOW_MS, [True], [])


def test_records_that_cannot_be_read_are_as_new_as_their_file(tmp_path: Path) -> None:
    write_unchecked(tmp_path, [OLD, packed(record(0), attributes=Codec.GZIP)])
    log = reopen(tmp_path)
    written_ms = next(tmp_path.glob("*.log")).stat().st_mtime_ns // 1_000_000
    assert offset_for_time(log, NOW_MS, 2) == (NOW_MS, 1, 0)
    assert (retain(log, written_ms + HOUR_MS), retain(log, written_ms + HOUR_MS + 1)) == (0, 1)


@pytest.mark.parametrize("seed", range(3))
def test_look_ups_find_what_reading_every_record_finds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(checked_times, "_MARK_BYTES", 300)
    rng = random.Random(seed)
    times: list[int] = []
    segments: list[list[bytes]] = [[], [], []]
    for number, segment in enumerate(segments):
        for _ in range(40):
            deltas = [len(times) + rng.randrange(-30, 10) for _ in range(rng.randrange(1, 4))]
            times += [NOW_MS + delta for delta in deltas]
            true = NOW_MS + max(deltas)
            claimed = true if number == 1 else rng.choice((true, -1, NOW_MS, true + 500))
            records = [record(index, delta) for index, delta in enumerate(deltas)]
            segment.append(packed(*records, codec=rng.choice(list(Codec)), max_timestamp=claimed))
    write_unchecked(tmp_path, *segments)
    log, worker = with_checker(tmp_path)
    log.check_timestamps()
    for steps, start in ((0, 0), (3, 0), (1000, 0), (0, 100)):
        for _ in range(steps):
            if worker.jobs:
                worker.step()
        log.delete_before(start)
        for wanted in range(NOW_MS - 40, max(times) + 5, 3):
            expected = next(((ms, at, 0) for at, ms in enumerate(times) if ms >= wanted and at >= start), None)
            assert offset_for_time(log, wanted, log.end_offset) == expected
    assert offset_of_largest_timestamp(log, log.end_offset) == (max(times), times.index(max(times)), 0)
    assert [each.checked_times is None for each in log.segments] == [False, True, False]


def test_compaction_keeps_its_lag_and_corrects_the_headers(tmp_path: Path) -> None:
    tombstone = packed(record(0, key=b"gone", value=None), record(1, key=b"other"))
    write_unchecked(tmp_path, [OLD, FRESH["-1"], tombstone, FRESH["too large"]], [OLD])
    config = replace(
        CONFIG, cleanup_policy=frozenset({"compact"}), min_compaction_lag_ms=HOUR_MS, delete_retention_ms=50
    )
    log, worker = with_checker(tmp_path, config)
    log.flush()
    assert find_candidate(log, NOW_MS + 9 * HOUR_MS) is None
    worker.finish()
    assert find_candidate(log, NOW_MS + HOUR_MS - 1) is None
    log.truncate_to(5)
    compact(log, NOW_MS + HOUR_MS)
    assert everything(log) == [(2, None), (3, b"v"), (4, b"v")]
    assert [header.max_timestamp for header, _ in batches(log)] == [NOW_MS, NOW_MS]
    assert batches(log)[0][0].base_timestamp == NOW_MS + HOUR_MS + 50
    assert log.segments[0].largest_record_timestamp == NOW_MS


@pytest.mark.parametrize("claim", ["-1", "too large"])
def test_a_segment_rolls_by_the_time_of_its_first_record(tmp_path: Path, claim: str) -> None:
    write_unchecked(tmp_path, [FRESH[claim]])
    log = reopen(tmp_path, replace(CONFIG, segment_ms=1000))
    log.check_timestamps()
    for delta, count in ((1000, 1), (1001, 2)):
        log.append(bytearray(packed(record(0, delta))), leader_epoch=0, now_ms=NOW_MS)
        assert len(log.segments) == count
