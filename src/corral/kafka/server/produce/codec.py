"""Produce requests and responses, cut by hand: batches stay where they were received.

It does what the declared messages do, only faster; a property test compares the two.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from corral.kafka.log.errors import RecordError
from corral.kafka.protocol import primitives
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError, Reader, skip_tags

FLEXIBLE: Final = 9
"""The first flexible version."""
TOPIC_IDS: Final = 13
"""The first version that names topics by id."""
ELEMENTS_MAX: Final = 40_000
"""Topics, partitions and tagged fields in one request. It is decoded in one turn of the event loop."""
_TRANSACTIONAL: Final = 3
_PATTERNS_SINCE: Final = 7
"""From this version on, results have the same layout, and all codecs are allowed."""
_NO_TAGS: Final = bytes(3)
"""Ends a flexible request: no tagged fields of partition, topic and request."""
_LAST_SHIFT: Final = 28
"""A length has at most five bytes."""
_MARK: Final = 0x0123456789ABCDEF
"""Stands for numbers that are not known yet."""

_ACKS_TIMEOUT: Final = struct.Struct(">hi")
_INT32: Final = struct.Struct(">i")
_PARTITION: Final = struct.Struct(">ii")

_RESULT: Final = struct.Struct(">ihqqq")
_OFFSETS: Final = struct.Struct(">qqq")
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


class Pattern(NamedTuple):
    """What the requests of a producer have in common that sends one batch each time to the same partition.

    A request with a known pattern is not decoded again, and its response is built from these pieces.
    """

    version: int
    topic: str
    """The name, also where the request has only the id."""
    topic_id: bytes
    partition: int
    acks: int
    timeout_ms: int
    response: struct.Struct
    """Size, correlation id, the constant start, first offset, append time, start of the log, the constant end."""
    response_start: bytes
    response_end: bytes

    def find_batch(self, data: memoryview, position: int, end: int) -> memoryview | None:
        """The batch, whose length is at ``position``. None if the request, up to ``end``, has more than that."""
        try:
            if self.version < FLEXIBLE:
                (size,) = _INT32.unpack_from(data, position)
                position += 4
                return data[position:end] if end - position == size else None
            size = shift = 0
            byte = 0x80
            while byte & 0x80:
                if shift > _LAST_SHIFT:
                    return None
                byte = data[position]
                size |= (byte & 0x7F) << shift
                shift += 7
                position += 1
        except (struct.error, IndexError):
            return None
        batch_end = position + size - 1
        return data[position:batch_end] if size and data[batch_end:end] == _NO_TAGS else None

    def response_head(self, correlation_id: bytes) -> bytes:
        """The header of the response."""
        return correlation_id + b"\0" if self.version >= FLEXIBLE else correlation_id

    def build_response(
        self, correlation_id: bytes | memoryview, first_offset: int, append_time_ms: int, log_start_offset: int
    ) -> bytes:
        """The response for a batch that was written."""
        response = self.response
        return response.pack(
            response.size - 4,
            bytes(correlation_id),
            self.response_start,
            first_offset,
            append_time_ms,
            log_start_offset,
            self.response_end,
        )


def find_pattern(data: memoryview, request: ProduceData, version: int) -> tuple[int, Pattern] | None:
    """The pattern of a request, and the position at which its batch begins. None if it has none."""
    has_plain_acks = request.acks in (-1, 1)
    if version < _PATTERNS_SINCE or len(request.partitions) != 1 or not has_plain_acks or request.transactional_id:
        return None
    (only,) = request.partitions
    if not only.batch:
        return None
    length = bytearray()
    if version < FLEXIBLE:
        length += _INT32.pack(len(only.batch))
    else:
        primitives.write_varint(length, len(only.batch) + 1)
    position = len(data) - len(only.batch) - len(length) - (len(_NO_TAGS) if version >= FLEXIBLE else 0)
    mark = PartitionResult(only.topic, only.topic_id, only.partition, 0, _MARK, _MARK, _MARK)
    response = bytearray()
    write_response(response, [mark], 0, version)
    start, end = bytes(response).split(_OFFSETS.pack(_MARK, _MARK, _MARK))
    if version >= FLEXIBLE:
        start = b"\0" + start
    pattern = Pattern(
        version,
        only.topic,
        only.topic_id,
        only.partition,
        request.acks,
        request.timeout_ms,
        struct.Struct(f">i4s{len(start)}sqqq{len(end)}s"),
        start,
        end,
    )
    batch = pattern.find_batch(data, position, len(data)) if position > 0 else None
    return (position, pattern) if batch is not None and len(batch) == len(only.batch) else None


def write_response(out: bytearray, results: list[PartitionResult], throttle_ms: int, version: int) -> None:
    """Append the body of a response. Results of one topic follow each other."""
    topics: list[list[PartitionResult]] = []
    for result in results:
        if topics and topics[-1][0].topic == result.topic and topics[-1][0].topic_id == result.topic_id:
            topics[-1].append(result)
        else:
            topics.append([result])
    if version >= FLEXIBLE:
        _write_flexible(out, topics, throttle_ms, version)
        return
    primitives.write_count(out, len(topics))
    for partitions in topics:
        primitives.write_string(out, partitions[0].topic)
        primitives.write_count(out, len(partitions))
        for result in partitions:
            _write_result(out, result, version)
            if version >= 8:
                primitives.write_count(out, len(result.record_errors))
                for error in result.record_errors:
                    out += _INT32.pack(error.batch_index)
                    primitives.write_string(out, error.message)
                primitives.write_string(out, result.message)
    if version >= 1:
        out += _INT32.pack(throttle_ms)


def _write_flexible(out: bytearray, topics: list[list[PartitionResult]], throttle_ms: int, version: int) -> None:
    primitives.write_varint(out, len(topics) + 1)
    for partitions in topics:
        if version >= TOPIC_IDS:
            out += partitions[0].topic_id
        else:
            primitives.write_compact_string(out, partitions[0].topic)
        primitives.write_varint(out, len(partitions) + 1)
        for result in partitions:
            _write_result(out, result, version)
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


def _write_result(out: bytearray, result: PartitionResult, version: int) -> None:
    if version >= 5:
        out += _RESULT.pack(
            result.partition,
            result.error_code,
            result.first_offset,
            result.append_time_ms,
            result.log_start_offset,
        )
    elif version >= 2:
        out += _RESULT_V2.pack(result.partition, result.error_code, result.first_offset, result.append_time_ms)
    else:
        out += _RESULT_V0.pack(result.partition, result.error_code, result.first_offset)
