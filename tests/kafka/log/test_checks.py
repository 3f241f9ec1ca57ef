"""What a leader refuses, with the codes that producers expect, and what it changes in a batch."""

import struct
from pathlib import Path
from typing import Any

import pytest

from corral.kafka.log.config import TOPIC_KEYS, LogConfig
from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import Origin, PartitionLog
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import (
    CONTROL,
    LOG_APPEND_TIME,
    BatchHeader,
    Record,
    build_batch,
    checksum,
    read_records,
)
from corral.kafka.records.compression import Codec
from corral.system.settings.errors import ConfigError
from tests.support.kafka.record_batches import batch, everything, from_producer, marker

NOW_MS = 1_000_000


@pytest.fixture
def log(tmp_path: Path) -> PartitionLog:
    return PartitionLog.open(tmp_path / "t-0", now_ms=0)


def changed(data: bytes, position: int, layout: str, value: int) -> bytes:
    """A batch with another value in its header, and a checksum that is right again."""
    out = bytearray(data)
    struct.pack_into(layout, out, position, value)
    struct.pack_into(">I", out, 17, checksum(out))
    return bytes(out)


def refusal(log: PartitionLog, data: bytes, **how: Any) -> AppendError:
    with pytest.raises(AppendError) as caught:
        log.append(data, leader_epoch=0, now_ms=NOW_MS, **how)
    assert log.end_offset == 0
    return caught.value


TWO = batch(b"a", b"b")


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (TWO[:60], ErrorCode.CORRUPT_MESSAGE),
        (TWO[:-1], ErrorCode.CORRUPT_MESSAGE),
        (TWO + b"x", ErrorCode.CORRUPT_MESSAGE),
        (TWO[:-1] + b"x", ErrorCode.CORRUPT_MESSAGE),
        (TWO[:16] + b"\1" + TWO[17:], ErrorCode.INVALID_RECORD),
        (changed(TWO, 0, ">q", 5), ErrorCode.INVALID_RECORD),
        (changed(TWO, 23, ">i", 2), ErrorCode.INVALID_RECORD),
        (changed(changed(TWO, 57, ">i", 0), 23, ">i", -1), ErrorCode.INVALID_RECORD),
        (changed(changed(TWO, 57, ">i", 3), 23, ">i", 2), ErrorCode.INVALID_RECORD),
        (changed(changed(TWO, 57, ">i", 1), 23, ">i", 0), ErrorCode.INVALID_RECORD),
        (changed(TWO, 21, ">h", CONTROL), ErrorCode.INVALID_RECORD),
        (changed(TWO, 21, ">h", Codec.GZIP), ErrorCode.INVALID_RECORD),
        (changed(TWO, 21, ">h", 6), ErrorCode.INVALID_RECORD),
        (changed(TWO, 21, ">h", LOG_APPEND_TIME), ErrorCode.INVALID_TIMESTAMP),
        (changed(TWO, 43, ">q", 7), ErrorCode.INVALID_RECORD),
        (changed(TWO, 65, ">B", 40), ErrorCode.INVALID_RECORD),
    ],
)
def test_a_batch_that_is_not_well_formed_is_refused(log: PartitionLog, data: bytes, code: ErrorCode) -> None:
    assert refusal(log, data).code is code


def test_limits_of_size(log: PartitionLog) -> None:
    log.config = LogConfig(max_message_bytes=len(TWO) - 1)
    assert refusal(log, TWO).code is ErrorCode.MESSAGE_TOO_LARGE
    log.config = LogConfig(segment_bytes=len(TWO) - 1)
    assert refusal(log, TWO).code is ErrorCode.RECORD_LIST_TOO_LARGE


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.ZSTD])
def test_compacted_topics_need_keys(log: PartitionLog, codec: Codec) -> None:
    log.config = LogConfig(cleanup_policy=frozenset({"compact"}))
    records = [Record(0, 5, b"k", b"a"), Record(1, 5, None, b"b"), Record(2, 5, None, b"c")]
    error = refusal(log, build_batch(records, codec=codec))
    assert (error.code, [each.batch_index for each in error.record_errors]) == (ErrorCode.INVALID_RECORD, [1, 2])
    log.append(build_batch(records[:1], codec=codec), leader_epoch=0, now_ms=0)


def test_timestamps_have_to_be_near_the_brokers_time_if_the_topic_says_so(log: PartitionLog) -> None:
    log.config = LogConfig(message_timestamp_before_max_ms=1000, message_timestamp_after_max_ms=500)
    for timestamp in (NOW_MS - 1001, NOW_MS + 501):
        error = refusal(log, build_batch([Record(0, NOW_MS, None, b""), Record(1, timestamp, None, b"")]))
        assert (error.code, error.record_errors[0].batch_index) == (ErrorCode.INVALID_TIMESTAMP, 1)
    for timestamp in (NOW_MS - 1000, NOW_MS + 500):
        log.append(batch(b"a", timestamp=timestamp), leader_epoch=0, now_ms=NOW_MS)


@pytest.mark.parametrize("wanted", ["uncompressed", "gzip", "snappy", "lz4", "zstd", "producer"])
def test_a_topic_chooses_codec_and_time(log: PartitionLog, wanted: str) -> None:
    log.config = LogConfig(compression_type=wanted, message_timestamp_type="LogAppendTime")
    data = batch(b"a" * 100, b"b", codec=Codec.SNAPPY)
    assert log.append(data, leader_epoch=4, now_ms=NOW_MS) == (0, 1, NOW_MS, False)
    found = log.read(0, 1000, 2, at_least_one=True)
    assert found.file is not None
    stored = found.file.read(found.position, found.size)
    header = BatchHeader.at(stored)
    names = ["uncompressed", "gzip", "snappy", "lz4", "zstd"]
    assert header.codec == (names.index(wanted) if wanted != "producer" else Codec.SNAPPY)
    assert (header.crc, header.leader_epoch, header.max_timestamp) == (checksum(stored), 4, NOW_MS)
    assert [record.timestamp for record in read_records(stored)] == [NOW_MS, NOW_MS]
    assert everything(log) == [(0, b"a" * 100), (1, b"b")]


def append(log: PartitionLog, data: bytes, **how: Any) -> tuple[int, bool] | ErrorCode:
    """The offset and whether it is a duplicate, or the error."""
    try:
        appended = log.append(data, leader_epoch=0, now_ms=0, **how)
    except AppendError as error:
        return error.code
    return appended.first_offset, appended.is_duplicate


def test_batches_of_an_idempotent_producer_are_stored_once_and_in_order(log: PartitionLog) -> None:
    for sequence in range(7):
        assert append(log, from_producer(sequence, b"a")) == (sequence, False)
    # The last five are known.
    assert append(log, from_producer(2, b"a")) == (2, True)
    assert append(log, from_producer(1, b"a")) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert append(log, from_producer(6, b"a", b"b")) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert append(log, from_producer(8, b"a")) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert append(log, from_producer(1, b"a", epoch=1)) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert append(log, from_producer(0, b"a", epoch=1)) == (7, False)
    assert append(log, from_producer(7, b"a")) == ErrorCode.INVALID_PRODUCER_EPOCH
    # A producer that is not known, because its records are gone, may go on anywhere, except in the new protocol.
    assert append(log, from_producer(5, b"a", producer=8)) == (8, False)
    unknown = from_producer(5, b"a", producer=9)
    assert append(log, unknown, transaction_version=2) == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_sequence_numbers_begin_again_after_the_largest(log: PartitionLog) -> None:
    last = 2**31 - 1
    assert append(log, from_producer(last - 1, b"a", b"b", b"c")) == (0, False)
    assert append(log, from_producer(last - 1, b"a", b"b", b"c")) == (0, True)
    assert append(log, from_producer(1, b"d")) == (3, False)


def test_transactions_hold_up_read_committed_consumers_until_they_end(log: PartitionLog) -> None:
    coordinator = {"origin": Origin.COORDINATOR}
    append(log, batch(b"before"))
    append(log, from_producer(0, b"a", in_transaction=True))
    append(log, from_producer(0, b"b", producer=8, in_transaction=True))
    log.advance_high_watermark(3)
    assert (log.first_unstable_offset, log.last_stable_offset) == (1, 1)
    assert log.has_open_transaction(7, 0)
    assert not log.has_open_transaction(7, 1)
    assert append(log, from_producer(1, b"c")) == ErrorCode.INVALID_TXN_STATE
    append(log, marker(commit=False, coordinator_epoch=3), **coordinator)
    assert not log.has_open_transaction(7, 0)
    # The end itself has to be replicated before it counts.
    assert log.last_stable_offset == 1
    log.advance_high_watermark(4)
    assert log.last_stable_offset == 2
    assert log.aborted_transactions(0, 1) == [(7, 1)]
    assert log.aborted_transactions(4, 9) == []
    assert (
        append(log, marker(commit=True, coordinator_epoch=2), **coordinator) == ErrorCode.TRANSACTION_COORDINATOR_FENCED
    )
    assert append(log, marker(commit=True, producer=8), **coordinator) == (4, False)
    log.advance_high_watermark(5)
    assert (log.first_unstable_offset, log.last_stable_offset) == (None, 5)


def test_ends_of_the_second_transaction_protocol_raise_the_epoch(log: PartitionLog) -> None:
    how = {"origin": Origin.COORDINATOR, "transaction_version": 2}
    append(log, from_producer(0, b"a", in_transaction=True))
    assert append(log, marker(commit=True, epoch=0), **how) == ErrorCode.INVALID_PRODUCER_EPOCH
    assert append(log, marker(commit=True, epoch=1), **how) == (1, False)
    # The coordinator may send it again.
    assert append(log, marker(commit=True, epoch=1), **how) == (2, False)
    assert append(log, from_producer(1, b"late", in_transaction=True)) == ErrorCode.INVALID_PRODUCER_EPOCH


@pytest.mark.parametrize(
    ("key", "text", "reason"),
    [
        ("retention.ms", "soon", "Not a number of type LONG"),
        ("retention.ms", "-2", "Value must be at least -1"),
        ("segment.bytes", str(2**31), "Not a number of type INT"),
        ("cleanup.policy", "compact,burn", "String must be one of: compact, delete"),
        ("compression.type", "zip", "String must be one of"),
        ("preallocate", "yes", "either true or false"),
        ("min.cleanable.dirty.ratio", "1.5", "between 0 and 1"),
        ("leader.replication.throttled.replicas", "1", "Must be the literal"),
        ("no.such.key", "1", "Unknown topic config name"),
    ],
)
def test_a_wrong_setting_is_named(key: str, text: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason) as caught:
        LogConfig.from_texts({key: text})
    assert key in str(caught.value)
    assert caught.value.keys == (key,)


def test_settings_are_read_on_top_of_the_brokers_and_their_defaults_can_be_read() -> None:
    broker = LogConfig(retention_ms=5)
    config = LogConfig.from_texts({"cleanup.policy": "delete, compact", "segment.ms": " 7 "}, broker)
    assert (config.retention_ms, config.segment_ms, config.is_compacted) == (5, 7, True)
    assert LogConfig.from_texts({name: key.default for name, key in TOPIC_KEYS.items()}) == LogConfig()
    with pytest.raises(ConfigError, match=r"min\.compaction\.lag\.ms \(9\) is larger"):
        LogConfig.from_texts({"min.compaction.lag.ms": "9", "max.compaction.lag.ms": "8"})
