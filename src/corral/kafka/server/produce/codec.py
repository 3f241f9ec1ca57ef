"""Produce requests and responses, cut by hand: batches stay where they were received.

It does what the declared messages do, only faster; a property test compares the two.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol import primitives
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError, Reader, skip_tags

if TYPE_CHECKING:
    from corral.kafka.log.errors import RecordError

FLEXIBLE: Final = 9
"""The first flexible version."""
TOPIC_IDS: Final = 13
"""The first version that names topics by id."""
ELEMENTS_MAX: Final = 40_000
"""Topics, partitions and tagged fields in one request. It is decoded in one turn of the event loop."""
_TRANSACTIONAL: Final = 3

_ACKS_TIMEOUT: Final = struct.Struct(">hi")
_INT32: Final = struct.Struct(">i")
_PARTITION: Final = struct.Struct(">ii")

_RESULT: Final = struct.Struct(">ihqqq")
_RESULT_V2: Final = struct.Struct(">ihqq")
_RESULT_V0: Final = struct.Struct(">ihq")


class PartitionData(NamedTuple):
    """The batch for one partition. ``topic_id`` or ``topic`` is empty, depending on the version."""

    topic: str
    topic_id: bytes
    partition: int
    batch: memoryview | None


class ProduceData(NamedTuple):
    """What a request contains."""

    transactional_id: str | None
    acks: int
    timeout_ms: int
    partitions: list[PartitionData]


class PartitionResult(NamedTuple):
    """The answer for one partition."""

    topic: str
    topic_id: bytes
    partition: int
    error_code: int = 0
    first_offset: int = -1
    append_time_ms: int = -1
    log_start_offset: int = -1
    message: str | None = None
    record_errors: tuple[RecordError, ...] = ()


# Bypassed by C
def read_request(data: memoryview, position: int, version: int) -> ProduceData:
    """Read the body of a request. Raises ProtocolError."""
    reader = Reader(data, position, ELEMENTS_MAX)
    try:
        return _read_flexible(reader, version) if version >= FLEXIBLE else _read_plain(reader, version)
    except struct.error:
        raise ProtocolError("a Produce request ends too early") from None


def _read_plain(reader: Reader, version: int) -> ProduceData:
    data = reader.data
    transactional_id = reader.read_string() if version >= _TRANSACTIONAL else None
    acks, timeout_ms = _ACKS_TIMEOUT.unpack_from(data, reader.position)
    reader.position += 6
    partitions = []
    for _ in range(reader.read_count()):
        topic = reader.read_string()
        if topic is None:
            raise ProtocolError("a topic must have a name")
        for _ in range(reader.read_count()):
            partition, size = _PARTITION.unpack_from(data, reader.position)
            reader.position += 8
            batch = None if size < 0 else reader.take(size)
            partitions.append(PartitionData(topic, NO_UUID, partition, batch))  # type: ignore[arg-type]
    return ProduceData(transactional_id, acks, timeout_ms, partitions)


# Bypassed by C
def _read_flexible(reader: Reader, version: int) -> ProduceData:
    data = reader.data
    transactional_id = reader.read_compact_string()
    acks, timeout_ms = _ACKS_TIMEOUT.unpack_from(data, reader.position)
    reader.position += 6
    partitions = []
    topic: str | None = ""
    topic_id = NO_UUID
    for _ in range(reader.read_compact_count()):
        if version >= TOPIC_IDS:
            topic_id = bytes(reader.take(16))
        else:
            topic = reader.read_compact_string()
            if topic is None:
                raise ProtocolError("a topic must have a name")
        for _ in range(reader.read_compact_count()):
            (partition,) = _INT32.unpack_from(data, reader.position)
            reader.position += 4
            batch = reader.read_compact_records()
            skip_tags(reader)
            partitions.append(PartitionData(topic, topic_id, partition, batch))  # type: ignore[arg-type]
        skip_tags(reader)
    return ProduceData(transactional_id, acks, timeout_ms, partitions)


# Bypassed by C
def write_response(out: bytearray, results: list[PartitionResult], throttle_ms: int, version: int) -> list[int]:
    """Append the body of a response. Results of one topic follow each other. Returns the position of each."""
    topics: list[list[PartitionResult]] = []
    for result in results:
        if topics and topics[-1][0].topic == result.topic and topics[-1][0].topic_id == result.topic_id:
            topics[-1].append(result)
        else:
            topics.append([result])
    if version >= FLEXIBLE:
        return _write_flexible(out, topics, throttle_ms, version)
    positions = []
    primitives.write_count(out, len(topics))
    for partitions in topics:
        primitives.write_string(out, partitions[0].topic)
        primitives.write_count(out, len(partitions))
        for result in partitions:
            positions.append(len(out))
            out += encode_result(result, version)
            if version >= 8:
                primitives.write_count(out, len(result.record_errors))
                for error in result.record_errors:
                    out += _INT32.pack(error.batch_index)
                    primitives.write_string(out, error.message)
                primitives.write_string(out, result.message)
    if version >= 1:
        out += _INT32.pack(throttle_ms)
    return positions


# Bypassed by C
def _write_flexible(out: bytearray, topics: list[list[PartitionResult]], throttle_ms: int, version: int) -> list[int]:
    positions = []
    primitives.write_varint(out, len(topics) + 1)
    for partitions in topics:
        if version >= TOPIC_IDS:
            out += partitions[0].topic_id
        else:
            primitives.write_compact_string(out, partitions[0].topic)
        primitives.write_varint(out, len(partitions) + 1)
        for result in partitions:
            positions.append(len(out))
            out += encode_result(result, version)
            if not result.error_code:
                out += b"\x01\x00\x00"  # no record errors, no message, no tags
                continue
            primitives.write_varint(out, len(result.record_errors) + 1)
            for error in result.record_errors:
                out += _INT32.pack(error.batch_index)
                primitives.write_compact_string(out, error.message)
                out.append(0)
            primitives.write_compact_string(out, result.message)
            out.append(0)
        out.append(0)
    out += _INT32.pack(throttle_ms)
    out.append(0)
    return positions


# Bypassed by C
def encode_result(result: PartitionResult, version: int) -> bytes:
    """The fields of a result that have a fixed size."""
    numbers = result.partition, result.error_code, result.first_offset
    if version >= 5:
        return _RESULT.pack(*numbers, result.append_time_ms, result.log_start_offset)
    return _RESULT_V2.pack(*numbers, result.append_time_ms) if version >= 2 else _RESULT_V0.pack(*numbers)
