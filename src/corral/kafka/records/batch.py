"""The format of a record batch (magic 2), the same on the wire and in log files.

    position  size  field
           0     8  base offset            written by the leader
           8     4  length of what follows
          12     4  partition leader epoch written by the leader
          16     1  magic, 2
          17     4  CRC-32C of everything from position 21 on
          21     2  attributes: codec (3 bits), timestamp type, transactional, control, delete horizon
          23     4  last offset - base offset
          27     8  base timestamp, or the delete horizon
          35     8  largest timestamp
          43     8  producer id            -1 if there is none
          51     2  producer epoch
          53     4  base sequence
          57     4  number of records
          61        records, compressed as a whole

The leader can assign offsets without another checksum, because the first 21 bytes are not part of it.

The C extension bypasses much of this module for ordinary batches.
"""

from __future__ import annotations

import functools
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.checksum import crc32c
from corral.kafka.records.compression import Codec, compress, decompress
from corral.system.disk.filesystem import Data
from corral.system.native import shared_with_c

HEADER: Final = struct.Struct(">qiibIhiqqqhii")
HEADER_BYTES: Final = HEADER.size
LENGTH_END: Final = 12
"""A batch takes this many bytes more than its length field says."""
CRC_START: Final = 21
MAGIC: Final = 2

CODEC_MASK: Final = 0x07
LOG_APPEND_TIME: Final = 0x08
TRANSACTIONAL: Final = 0x10
CONTROL: Final = 0x20
HAS_DELETE_HORIZON: Final = 0x40

NO_PRODUCER: Final = -1
NO_TIMESTAMP: Final = -1

_CRC: Final = struct.Struct(">I")
_CRC_POSITION: Final = 17
_ATTRIBUTES: Final = struct.Struct(">h")
_PRODUCER: Final = struct.Struct(">qhi")
_PRODUCER_POSITION: Final = 43


class BatchHeader(NamedTuple):
    """The fixed part of a batch, see the table of this module."""

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int

    @classmethod
    def at(cls, data: bytes | bytearray | memoryview, position: int = 0) -> BatchHeader:
        """Read the header at a position. Raises ProtocolError if the data is too short."""
        try:
            return cls._make(HEADER.unpack_from(data, position))
        except struct.error:
            raise ProtocolError(f"{len(data) - position} bytes are too few for a record batch") from None

    @property
    def size(self) -> int:
        """Bytes of the whole batch."""
        return LENGTH_END + self.length

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def codec(self) -> int:
        return self.attributes & CODEC_MASK

    @property
    def is_transactional(self) -> bool:
        return bool(self.attributes & TRANSACTIONAL)

    @property
    def is_control(self) -> bool:
        return bool(self.attributes & CONTROL)

    @property
    def has_log_append_time(self) -> bool:
        return bool(self.attributes & LOG_APPEND_TIME)


make_header: Final[Callable[[tuple[int, ...]], BatchHeader]] = functools.partial(tuple.__new__, BatchHeader)
"""As ``BatchHeader._make``, but without a step of the interpreter: it runs for each batch that is written."""


@shared_with_c("KAFKA_RECORD")
class Record(NamedTuple):
    """One record. ``offset`` and ``timestamp`` (ms since the epoch) are absolute."""

    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]] = ()


def checksum(batch: bytes | bytearray | memoryview) -> int:
    """The CRC-32C that the batch should have."""
    return crc32c(memoryview(batch)[CRC_START:])


def pack_batch(header: BatchHeader, body: Data) -> bytearray:
    """A batch of a header and compressed records. Length and checksum are computed."""
    out = bytearray(HEADER.pack(*header._replace(length=HEADER_BYTES - LENGTH_END + len(body))))
    out += body
    _CRC.pack_into(out, _CRC_POSITION, checksum(out))
    return out


def as_copy(batch: bytes | memoryview) -> bytearray:
    """A batch as a copy in another cluster has it: it belongs to no producer, and its transaction is committed.

    Records and offsets stay as they are.
    """
    copy = bytearray(batch)
    set_producer(copy, NO_PRODUCER, -1, -1, transactional=False)
    return copy


def set_producer(batch: bytearray, producer_id: int, epoch: int, sequence: int, *, transactional: bool) -> None:
    """Change whose batch it is, and with that its checksum."""
    (attributes,) = _ATTRIBUTES.unpack_from(batch, CRC_START)
    _ATTRIBUTES.pack_into(batch, CRC_START, attributes & ~TRANSACTIONAL | (TRANSACTIONAL if transactional else 0))
    _PRODUCER.pack_into(batch, _PRODUCER_POSITION, producer_id, epoch, sequence)
    _CRC.pack_into(batch, _CRC_POSITION, checksum(batch))


def read_records(
    batch: bytes | memoryview, header: BatchHeader | None = None, *, errors: str = "replace"
) -> Iterator[Record]:
    """The records of one batch, in order.

    ``errors`` is for header names that are not UTF-8: with "surrogateescape", :func:`build_batch` restores their bytes.
    Raises ProtocolError where the batch is not well-formed. The checksum is not looked at.
    """
    header = header or BatchHeader.at(batch)
    data = decompress(header.codec, batch[HEADER_BYTES : header.size])
    position = 0
    base_timestamp = header.base_timestamp
    append_time = header.max_timestamp if header.has_log_append_time else None
    try:
        for _ in range(header.record_count):
            length, position = read_varint(data, position)
            end = position + length
            if length < 0 or end > len(data):
                raise ProtocolError("a record is longer than its batch")
            position += 1  # attributes, unused
            timestamp_delta, position = read_varint(data, position)
            offset_delta, position = read_varint(data, position)
            key, position = _read_bytes(data, position)
            value, position = _read_bytes(data, position)
            header_count, position = read_varint(data, position)
            headers: tuple[tuple[str, bytes | None], ...] = ()
            if header_count:
                if header_count < 0 or header_count > end - position:
                    raise ProtocolError(f"a record cannot have {header_count} headers")
                found = []
                for _ in range(header_count):
                    name, position = _read_bytes(data, position)
                    if name is None:
                        raise ProtocolError("a record header has no name")
                    content, position = _read_bytes(data, position)
                    found.append((name.decode(errors=errors), content))
                headers = tuple(found)
            if position != end:
                raise ProtocolError("a record does not have the length that it claims")
            timestamp = base_timestamp + timestamp_delta if append_time is None else append_time
            yield Record(header.base_offset + offset_delta, timestamp, key, value, headers)
    except IndexError:
        raise ProtocolError("a record batch ends within a record") from None
    if position != len(data):
        raise ProtocolError("there are bytes after the last record of a batch")


def build_batch(
    records: Iterable[Record],
    *,
    base_offset: int | None = None,
    leader_epoch: int = -1,
    codec: Codec = Codec.NONE,
    attributes: int = 0,
    producer_id: int = NO_PRODUCER,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    last_offset: int | None = None,
    delete_horizon: int | None = None,
    level: int | None = None,
) -> bytes:
    """A batch of at least one record.

    ``base_offset`` is the offset of the first record unless it is given. ``last_offset`` is given where the last
    records of an earlier batch are gone, because compaction keeps the range of offsets. ``delete_horizon`` (ms since
    the epoch) is the time after which compaction removes tombstones and markers of the batch.
    """
    records = list(records)
    first = records[0]
    base = first.offset if base_offset is None else base_offset
    if delete_horizon is None:
        base_timestamp = first.timestamp
    else:
        base_timestamp = delete_horizon
        attributes |= HAS_DELETE_HORIZON
    body = bytearray()
    for record in records:
        one = bytearray(b"\0")
        write_varint(one, record.timestamp - base_timestamp)
        write_varint(one, record.offset - base)
        _write_bytes(one, record.key)
        _write_bytes(one, record.value)
        write_varint(one, len(record.headers))
        for name, content in record.headers:
            _write_bytes(one, name.encode(errors="surrogateescape"))
            _write_bytes(one, content)
        write_varint(body, len(one))
        body += one
    data = compress(codec, bytes(body), level)
    end = records[-1].offset if last_offset is None else last_offset
    batch = bytearray(
        HEADER.pack(
            base,
            HEADER_BYTES - LENGTH_END + len(data),
            leader_epoch,
            MAGIC,
            0,
            attributes | codec,
            end - base,
            base_timestamp,
            max(record.timestamp for record in records),
            producer_id,
            producer_epoch,
            base_sequence,
            len(records),
        )
    )
    batch += data
    _CRC.pack_into(batch, 17, checksum(batch))
    return bytes(batch)


def read_varint(data: Data, position: int) -> tuple[int, int]:
    """A signed varint (zigzag) of at most 64 bits, and the position after it. Raises IndexError, ProtocolError."""
    byte = data[position]
    position += 1
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), position
    value = byte & 0x7F
    for shift in range(7, 70, 7):
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), position
    raise ProtocolError("a number in a record has more than 64 bits")


def write_varint(out: bytearray, value: int) -> None:
    """Append a signed varint (zigzag)."""
    value = value << 1 if value >= 0 else (-value << 1) - 1
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def _read_bytes(data: Data, position: int) -> tuple[bytes | None, int]:
    length, position = read_varint(data, position)
    if length < 0:
        return None, position
    end = position + length
    if end > len(data):
        raise ProtocolError("a value is longer than its record batch")
    return bytes(data[position:end]), end


def _write_bytes(out: bytearray, value: bytes | None) -> None:
    if value is None:
        out.append(1)
        return
    write_varint(out, len(value))
    out += value


class RawRecord(NamedTuple):
    """Where a record lies in the uncompressed records of a batch, and what compaction asks of it."""

    start: int
    end: int
    timestamp_delta: int
    offset_delta: int
    key: bytes | None
    has_value: bool


def scan_records(data: Data, count: int) -> Iterator[RawRecord]:
    """The records in uncompressed data, without their contents. Raises ProtocolError where they are not well-formed."""
    position = 0
    try:
        for _ in range(count):
            start = position
            length, position = read_varint(data, position)
            end = position + length
            position += 1  # attributes, unused
            timestamp_delta, position = read_varint(data, position)
            offset_delta, position = read_varint(data, position)
            key, position = _read_bytes(data, position)
            value_length, position = read_varint(data, position)
            if position + max(value_length, 0) >= end or end > len(data):
                raise ProtocolError("a record does not have the length that it claims")
            yield RawRecord(start, end, timestamp_delta, offset_delta, key, value_length >= 0)
            position = end
    except IndexError:
        raise ProtocolError("a record batch ends within a record") from None
    if position != len(data):
        raise ProtocolError("there are bytes after the last record of a batch")


def with_deltas(data: Data, record: RawRecord, timestamp_delta: int, offset_delta: int) -> bytearray:
    """A record of uncompressed data with other deltas."""
    _, position = read_varint(data, record.start)
    _, position = read_varint(data, position + 1)
    _, position = read_varint(data, position)
    deltas = bytearray(1)
    write_varint(deltas, timestamp_delta)
    write_varint(deltas, offset_delta)
    out = bytearray()
    write_varint(out, len(deltas) + record.end - position)
    out += deltas
    out += data[position : record.end]
    return out
