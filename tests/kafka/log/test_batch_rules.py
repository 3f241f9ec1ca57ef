"""Kafka's rules for a batch, one by one, and the header that is stored."""

from pathlib import Path

import pytest

from corral.kafka.log.config import LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import (
    HAS_DELETE_HORIZON,
    HEADER_BYTES,
    LOG_APPEND_TIME,
    BatchHeader,
    build_batch,
    checksum,
    read_records,
    scan_records,
)
from corral.kafka.records.budget import TURN_NS, Budget, OverBudgetError
from corral.kafka.records.compression import Codec, decompress
from tests.support.kafka.odd_batches import CASES, NOW_MS, packed, record
from tests.support.kafka.record_batches import batch


def opened(directory: Path, **settings: object) -> PartitionLog:
    texts = {name.replace("_", "."): str(value) for name, value in settings.items()}
    return PartitionLog.open(directory / "t-0", LogConfig.from_texts(texts), now_ms=NOW_MS)


def last_batch(log: PartitionLog) -> tuple[BatchHeader, bytes]:
    segment = log.segments[-1]
    *_, (position, header) = segment.headers()
    stored = segment.read(position, header.size)
    assert checksum(stored) == header.crc
    return header, stored


def refusal(log: PartitionLog, data: bytes) -> AppendError:
    with pytest.raises(AppendError) as caught:
        log.append(data, leader_epoch=0, now_ms=NOW_MS)
    return caught.value


@pytest.mark.parametrize("name", CASES)
def test_a_batch_is_refused_or_stored_with_a_true_header(tmp_path: Path, name: str) -> None:
    data, code = CASES[name]
    log = opened(tmp_path)
    # The C extension leaves the first batch of a segment to Python.
    log.append(batch(b"first", timestamp=NOW_MS), leader_epoch=0, now_ms=NOW_MS)
    if code:
        assert refusal(log, data).code is code
        assert log.end_offset == 1
        return
    log.append(bytearray(data), leader_epoch=0, now_ms=NOW_MS)
    header, stored = last_batch(log)
    records = list(scan_records(decompress(header.codec, stored[HEADER_BYTES:]), header.record_count))
    assert header.max_timestamp == max(-1, *(header.base_timestamp + each.timestamp_delta for each in records))
    assert [each.offset_delta for each in records] == list(range(BatchHeader.at(data).record_count))
    assert not header.attributes & HAS_DELETE_HORIZON
    assert log.largest_timestamp == max(NOW_MS, header.max_timestamp)


@pytest.mark.parametrize("claimed", [-1, NOW_MS, 2**62])
@pytest.mark.parametrize("codec", [Codec.NONE, Codec.LZ4])
def test_a_copied_batch_keeps_its_gaps_and_gets_a_true_header(tmp_path: Path, codec: Codec, claimed: int) -> None:
    log = opened(tmp_path, corral_copied_by="mover")
    data = packed(record(0, 7), record(4), codec=codec, base_offset=50, last_offset_delta=8, max_timestamp=claimed)
    assert log.append_copy(data, leader_epoch=0, now_ms=0)[:2] == (50, 58)
    header, stored = last_batch(log)
    assert (header.max_timestamp, stored[HEADER_BYTES:]) == (NOW_MS + 7, data[HEADER_BYTES:])


def test_a_copy_keeps_the_append_time_of_its_source_and_takes_no_malformed_batch(tmp_path: Path) -> None:
    log = opened(tmp_path, corral_copied_by="mover")
    log.append_copy(packed(record(0), attributes=LOG_APPEND_TIME, max_timestamp=5), leader_epoch=0, now_ms=0)
    assert last_batch(log)[0].max_timestamp == 5
    for data in (packed(record(0)[:-1], base_offset=1), packed(record(0), base_offset=9, last_offset_delta=-3)):
        with pytest.raises(AppendError) as caught:
            log.append_copy(data, leader_epoch=0, now_ms=0)
        assert (caught.value.code, log.end_offset) == (ErrorCode.INVALID_RECORD, 1)


def test_limits_of_timestamps_apply_to_records_that_have_one(tmp_path: Path) -> None:
    log = opened(tmp_path, cleanup_policy="compact", message_timestamp_before_max_ms=10)
    log.append(packed(record(0), record(1, -1 - NOW_MS)), leader_epoch=0, now_ms=NOW_MS)
    error = refusal(log, packed(record(0, key=None), record(1), record(2, -11), max_timestamp=NOW_MS))
    assert (error.code, [each.batch_index for each in error.record_errors]) == (ErrorCode.INVALID_TIMESTAMP, [0, 2])


def test_a_producer_does_not_set_the_append_time(tmp_path: Path) -> None:
    log = opened(tmp_path, message_timestamp_type="LogAppendTime")
    assert refusal(log, packed(record(0), attributes=LOG_APPEND_TIME)).code is ErrorCode.INVALID_TIMESTAMP


@pytest.mark.parametrize("codec", list(Codec)[1:])
def test_decompression_stops_at_the_budget(tmp_path: Path, codec: Codec) -> None:
    log = opened(tmp_path)
    data = packed(record(0, value=bytes(10 << 20)), codec=codec)
    for end_offset in (0, 1):
        budget = Budget(TURN_NS)
        with pytest.raises(OverBudgetError):
            log.append(bytearray(data), leader_epoch=0, now_ms=NOW_MS, budget=budget)
        assert log.end_offset == end_offset
        assert budget.decompressed_bytes < 6 << 20
        log.append(bytearray(data), leader_epoch=0, now_ms=NOW_MS)


def test_strong_compression_is_charged_before_it_begins(tmp_path: Path) -> None:
    log = opened(tmp_path, compression_type="zstd", compression_zstd_level=19)
    with pytest.raises(OverBudgetError):
        log.append(packed(record(0, value=bytes(50_000))), leader_epoch=0, now_ms=NOW_MS, budget=Budget(TURN_NS))


def test_a_header_name_that_is_not_utf8_can_be_shown_and_copied() -> None:
    data, _ = CASES["header name not UTF-8"]
    assert next(read_records(data)).headers == (("\ufffd", None),)
    assert build_batch(read_records(data, errors="surrogateescape"))[HEADER_BYTES:] == data[HEADER_BYTES:]


def test_the_number_of_records_is_checked_before_they_are_decompressed(tmp_path: Path) -> None:
    data = packed(record(0), codec=Codec.ZSTD, record_count=1_000_001, last_offset_delta=1_000_000)
    assert "the limit is 1000000" in refusal(opened(tmp_path), data).message
