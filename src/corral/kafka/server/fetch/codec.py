"""Fetch requests and responses, cut by hand: records stay in their files, only the rest is written here.

It does what the declared messages do, only faster; a property test compares the two.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from corral.kafka.log.partition_log import NOTHING, Slice
from corral.kafka.protocol import primitives
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError, Reader, skip_tags
from corral.system.native import NATIVE, shared_with_c

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.server.network.output import Part

FLEXIBLE: Final = 12
TOPIC_IDS: Final = 13
ELEMENTS_MAX: Final = 100_000
"""Topics, partitions and tagged fields in one request."""
_REPLICA_STATE: Final = 15
"""From this version on, only followers send their id."""

_REPLICA_STATE_TAG: Final = 1
_RACK: Final = 11

_SIZE: Final = struct.Struct(">i")
_REPLICA: Final = struct.Struct(">iq")
_WAIT: Final = struct.Struct(">ii")
_LIMITS_V7: Final = struct.Struct(">ibii")
_WANTED: Final = (
    (12, struct.Struct(">iiqiqi")),
    (9, struct.Struct(">iiqqi")),
    (5, struct.Struct(">iqqi")),
    (0, struct.Struct(">iqi")),
)
"""From which version on a partition of a request has which layout."""
_INT64_PAIR: Final = struct.Struct(">qq")
_HEAD_V7: Final = struct.Struct(">ihi")
_PARTITION_V0: Final = struct.Struct(">ihq")
_PARTITION_V4: Final = struct.Struct(">ihqq")
_PARTITION_V5: Final = struct.Struct(">ihqqq")
_DIVERGING: Final = struct.Struct(">iq")

_Aborted = tuple[Annotated[int, "C: ABORTED_PRODUCER_ID"], Annotated[int, "C: ABORTED_FIRST_OFFSET"]]

_Diverging = tuple[Annotated[int, "C: DIVERGING_EPOCH"], Annotated[int, "C: DIVERGING_END_OFFSET"]]


@shared_with_c("WANTED")
class Wanted(NamedTuple):
    """From where on a client wants the records of one partition. ``topic`` is empty if it gave the topic's id."""

    topic: str
    topic_id: bytes
    partition: int
    offset: int
    bytes_max: int
    leader_epoch: int = -1
    """The leader epoch that the client expects; -1 if it does not say."""
    last_epoch: int = -1
    """The leader epoch of the record before ``offset``; -1 if the client does not say."""
    start_offset: int = -1
    """Where the log of a follower begins."""


@shared_with_c("FETCH_DATA")
class FetchData(NamedTuple):
    """What a request contains."""

    max_wait_ms: int
    bytes_min: int
    bytes_max: int
    isolation_level: int
    session_id: int
    session_epoch: int
    partitions: list[Wanted]
    forgotten: list[tuple[str, bytes, int]]
    """Topic, topic id and partition of what the session no longer includes."""
    replica_id: int = -1
    """The broker that follows with this request; -1 for consumers."""
    replica_epoch: int = -1
    rack: str = ""
    """Where a consumer is, so that it can read from a replica nearby."""


def read_request(data: memoryview, position: int, version: int) -> FetchData:
    """Read the body of a request. Raises ProtocolError."""
    if _native is not None:
        request: FetchData | None = _native.read_fetch_request(data, position, version)
        if request is not None:
            return request
    try:
        return _read_request(Reader(data, position, ELEMENTS_MAX), version)
    except (struct.error, IndexError):
        raise ProtocolError("a Fetch request ends too early") from None


def _read_request(reader: Reader, version: int) -> FetchData:
    data = reader.data
    replica_id = replica_epoch = -1
    if version < _REPLICA_STATE:
        (replica_id,) = _SIZE.unpack_from(data, reader.position)
        reader.position += 4
    max_wait_ms, bytes_min = _WAIT.unpack_from(data, reader.position)
    reader.position += _WAIT.size
    bytes_max, isolation_level, session_id, session_epoch = 0x7FFFFFFF, 0, 0, -1
    if version >= 7:
        bytes_max, isolation_level, session_id, session_epoch = _LIMITS_V7.unpack_from(data, reader.position)
        reader.position += _LIMITS_V7.size
    elif version >= 3:
        (bytes_max,) = _SIZE.unpack_from(data, reader.position)
        reader.position += 4
        if version >= 4:
            isolation_level = data[reader.position]
            reader.position += 1
    is_flexible = version >= FLEXIBLE
    read_count = reader.read_compact_count if is_flexible else reader.read_count
    layout = next(layout for since, layout in _WANTED if version >= since)
    partitions = []
    for _ in range(read_count()):
        topic, topic_id = _read_topic(reader, version)
        for _ in range(read_count()):
            values = layout.unpack_from(data, reader.position)
            reader.position += layout.size
            offset = values[2] if version >= 9 else values[1]
            epoch = values[1] if version >= 9 else -1
            last_epoch = values[3] if is_flexible else -1
            start_offset = values[-2] if version >= 5 else -1
            partitions.append(Wanted(topic, topic_id, values[0], offset, values[-1], epoch, last_epoch, start_offset))
            if is_flexible:
                skip_tags(reader)
        if is_flexible:
            skip_tags(reader)
    forgotten = []
    if version >= 7:
        for _ in range(read_count()):
            topic, topic_id = _read_topic(reader, version)
            for _ in range(read_count()):
                (partition,) = _SIZE.unpack_from(data, reader.position)
                reader.position += 4
                forgotten.append((topic, topic_id, partition))
            if is_flexible:
                skip_tags(reader)
    rack = ""
    if version >= _RACK:
        rack = (reader.read_compact_string() if is_flexible else reader.read_string()) or ""
    if version >= _REPLICA_STATE:
        replica_id, replica_epoch = _read_replica_state(reader)
    return FetchData(
        max_wait_ms,
        bytes_min,
        bytes_max,
        isolation_level,
        session_id,
        session_epoch,
        partitions,
        forgotten,
        replica_id,
        replica_epoch,
        rack,
    )


def _read_replica_state(reader: Reader) -> tuple[int, int]:
    """Id and epoch of a follower, from the tagged fields at the end of a request."""
    state = -1, -1
    for _ in range(reader.read_tag_count()):
        tag, size = reader.read_varint(), reader.read_varint()
        field = reader.take(size)
        if tag == _REPLICA_STATE_TAG and size >= _REPLICA.size:
            state = _REPLICA.unpack_from(field)
    return state


def _read_topic(reader: Reader, version: int) -> tuple[str, bytes]:
    if version >= TOPIC_IDS:
        return "", bytes(reader.take(16))
    topic = reader.read_compact_string() if version >= FLEXIBLE else reader.read_string()
    if topic is None:
        raise ProtocolError("a topic must have a name")
    return topic, NO_UUID


@shared_with_c("FETCHED")
class FetchedPartition(NamedTuple):
    """The answer for one partition. ``aborted`` is None for consumers that read uncommitted records."""

    topic: str
    topic_id: bytes
    partition: int
    error_code: int = 0
    high_watermark: int = -1
    last_stable_offset: int = -1
    log_start_offset: int = -1
    aborted: Sequence[_Aborted] | None = None
    diverging_epoch: _Diverging | None = None
    """For a follower with other records than the leader: the newest epoch that both may have, and its end."""
    records: Slice = NOTHING
    preferred_replica: int = -1
    """A replica that is nearer to the consumer, which it should ask instead."""


def build_response(
    head: bytes,
    partitions: Sequence[FetchedPartition],
    version: int,
    *,
    throttle_ms: int = 0,
    error_code: int = 0,
    session_id: int = 0,
) -> list[Part]:
    """A whole response. ``head`` is the header of the response. Partitions of one topic follow each other."""
    if _native is not None:
        return _native.build_fetch_response(head, partitions, version, throttle_ms, error_code, session_id)
    is_flexible = version >= FLEXIBLE
    parts: list[Part] = []
    out = bytearray(4)
    size = 0
    out += head
    if version >= 7:
        out += _HEAD_V7.pack(throttle_ms, error_code, session_id)
    elif version >= 1:
        out += _SIZE.pack(throttle_ms)
    topics: list[list[FetchedPartition]] = []
    for partition in partitions:
        if topics and topics[-1][0].topic == partition.topic and topics[-1][0].topic_id == partition.topic_id:
            topics[-1].append(partition)
        else:
            topics.append([partition])
    _write_count(out, len(topics), is_flexible)
    for of_topic in topics:
        if version >= TOPIC_IDS:
            out += of_topic[0].topic_id
        elif is_flexible:
            primitives.write_compact_string(out, of_topic[0].topic)
        else:
            primitives.write_string(out, of_topic[0].topic)
        _write_count(out, len(of_topic), is_flexible)
        for partition in of_topic:
            _write_partition(out, partition, version)
            records = partition.records
            if records.size:
                size += len(out) + records.size
                parts.append(out)
                parts.append(records)
                out = bytearray()
            if is_flexible:
                _write_tags(out, partition)
        if is_flexible:
            out.append(0)
    if is_flexible:
        out.append(0)
    size += len(out)
    parts.append(out)
    first = parts[0]
    assert isinstance(first, bytearray)
    _SIZE.pack_into(first, 0, size - 4)
    return parts


def _write_count(out: bytearray, count: int, is_flexible: bool) -> None:
    if is_flexible:
        primitives.write_varint(out, count + 1)
    else:
        out += _SIZE.pack(count)


def _write_partition(out: bytearray, partition: FetchedPartition, version: int) -> None:
    """Everything up to the length of the records."""
    index, code, high_watermark = partition.partition, partition.error_code, partition.high_watermark
    if version >= 5:
        out += _PARTITION_V5.pack(index, code, high_watermark, partition.last_stable_offset, partition.log_start_offset)
    elif version >= 4:
        out += _PARTITION_V4.pack(index, code, high_watermark, partition.last_stable_offset)
    else:
        out += _PARTITION_V0.pack(index, code, high_watermark)
    is_flexible = version >= FLEXIBLE
    if version >= 4:
        aborted = partition.aborted
        if is_flexible:
            primitives.write_varint(out, 0 if aborted is None else len(aborted) + 1)
        else:
            out += _SIZE.pack(-1 if aborted is None else len(aborted))
        for each in aborted or ():
            out += _INT64_PAIR.pack(*each)
            if is_flexible:
                out.append(0)
    if version >= 11:
        out += _SIZE.pack(partition.preferred_replica)
    if is_flexible:
        primitives.write_varint(out, partition.records.size + 1)
    else:
        out += _SIZE.pack(partition.records.size)


def _write_tags(out: bytearray, partition: FetchedPartition) -> None:
    if partition.diverging_epoch is None:
        out.append(0)
    else:
        out += b"\x01\x00\x0d"  # one field with tag 0 of 13 bytes
        out += _DIVERGING.pack(*partition.diverging_epoch)
        out.append(0)


_native: Final = NATIVE
"""See ``native/broker/fetch_request.c`` and ``native/broker/fetch_response.c``."""
if _native is not None:
    _native.use_broker_objects(FetchData=FetchData, FetchedPartition=FetchedPartition, NO_UUID=NO_UUID, Wanted=Wanted)
