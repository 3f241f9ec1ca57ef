"""Decodes the record batches of a Fetch response, and decides as a consumer does which are aborted (KIP-98).

This repeats a part of :mod:`corral.kafka.records` on purpose: the brokers read their logs with that code.
"""

from __future__ import annotations

import struct
import zlib
from typing import TYPE_CHECKING, Final, NamedTuple

import google_crc32c

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.compression import decompress

if TYPE_CHECKING:
    from collections.abc import Iterable

_PREFIX: Final = struct.Struct(">qiibIhi")
"""Base offset, length, leader epoch, magic, CRC, attributes, and the last offset's delta."""
_BODY: Final = struct.Struct(">hiqqqhii")
"""What the CRC covers, up to the records."""
_LENGTH_END: Final = 12
_LEGACY_BODY_START: Final = 16
_BODY_START: Final = 21
_CODEC: Final = 0x07
_LOG_APPEND_TIME: Final = 0x08
_TRANSACTIONAL: Final = 0x10
_CONTROL: Final = 0x20
_ABORT: Final = b"\0\0"
_COMMIT: Final = b"\0\1"


class Batch(NamedTuple):
    """A record batch, or a message of Kafka before 0.11. Equal batches give consumers the same."""

    base_offset: int
    last_offset: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    body: bytes
    """What the CRC covers."""
    is_hidden: bool
    """Whether the replica lists its transaction as aborted."""

    @property
    def is_intact(self) -> bool:
        """Whether the CRC is right."""
        return self.crc == (google_crc32c.value(self.body) if self.magic >= 2 else zlib.crc32(self.body))

    @property
    def is_control(self) -> bool:
        return bool(self.attributes & _CONTROL)

    @property
    def is_transactional(self) -> bool:
        return bool(self.attributes & _TRANSACTIONAL)

    @property
    def producer_id(self) -> int:
        return int.from_bytes(self.body[22:30], signed=True)

    @property
    def is_empty(self) -> bool:
        """Whether compaction has left only the header."""
        return not self.record_count

    @property
    def size(self) -> int:
        """Its bytes in the log."""
        return (_BODY_START if self.magic >= 2 else _LEGACY_BODY_START) + len(self.body)

    @property
    def record_count(self) -> int:
        """A compressed message of Kafka before 0.11 counts as one."""
        return int.from_bytes(self.body[36:40]) if self.magic >= 2 else 1

    @property
    def max_timestamp(self) -> int:
        """In ms; -1 if it has none."""
        field = self.body[14:22] if self.magic >= 2 else self.body[2:10] if self.magic else b"\xff"
        return int.from_bytes(field, signed=True)

    @property
    def commits(self) -> bool | None:
        """Whether a marker commits or aborts its transaction. None if compaction has emptied it."""
        kinds = [(key or b"")[2:4] for _, key, _, _, _ in decode_records(self)]
        return True if _COMMIT in kinds else False if _ABORT in kinds else None


Record = tuple[int, bytes | None, bool, int, bytes]
"""Offset, key, whether it is a tombstone, timestamp, and the encoded value and headers."""


def split_batches(data: memoryview, offset: int) -> list[Batch]:
    """The whole batches of a response to a fetch from ``offset``.

    Raises ProtocolError if the first one is malformed. A later one ends the list, and is the first of the next fetch.
    """
    batches: list[Batch] = []
    position, size, make = 0, len(data), tuple.__new__
    while size - position >= _PREFIX.size - 1:
        # The shortest message of magic 0 is one byte shorter than this prefix.
        head = data[position : position + _PREFIX.size] if size - position >= _PREFIX.size else None
        base, length, epoch, magic, crc, attributes, delta = _PREFIX.unpack(head or bytes(data[position:]) + b"\0")
        end = position + _LENGTH_END + length
        if magic == 2 and length >= _BODY_START - _LENGTH_END + _BODY.size:
            fields = base, base + delta, epoch, magic, crc, attributes, bytes(data[position + _BODY_START : end]), False
        elif magic in (0, 1) and length >= _PREFIX.size - 1 - _LENGTH_END:
            # The offset is that of the last message, and the CRC stands in the place of the leader epoch.
            fields = (
                base,
                base,
                -1,
                magic,
                epoch & 0xFFFFFFFF,
                0,
                bytes(data[position + _LEGACY_BODY_START : end]),
                False,
            )
        elif batches:
            break
        else:
            raise ProtocolError(f"a batch has the format {magic} and the length {length}")
        if end > size:
            break
        # Only the first batch may begin before the offset.
        if fields[1] < offset or (batches and base < offset):
            raise ProtocolError(f"a batch with the offsets {base} to {fields[1]} follows offset {offset - 1}")
        batches.append(make(Batch, fields))
        position, offset = end, fields[1] + 1
    return batches


def hide_aborted(batches: list[Batch], aborted: Iterable[tuple[int, int]]) -> None:
    """Mark the batches that a consumer skips. ``aborted`` has the first offsets and producer ids of one response."""
    later = sorted(aborted, reverse=True)
    producers: set[int] = set()
    for index, batch in enumerate(batches if later else ()):
        while later and later[-1][0] <= batch.last_offset:
            producers.add(later.pop()[1])
        if not batch.is_transactional or batch.producer_id not in producers:
            continue
        if not batch.is_control:
            # An empty batch gives consumers nothing, so the cleaner need not keep its entry in the index.
            batches[index] = batch._replace(is_hidden=not batch.is_empty)
        elif batch.is_intact and batch.commits is False:
            producers.discard(batch.producer_id)


def _varint(data: bytes, position: int) -> tuple[int, int]:
    value = 0
    for shift in range(0, 70, 7):
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), position
    raise ProtocolError("a number in a record has more than 64 bits")


def decode_records(batch: Batch) -> list[Record]:
    """The records of a batch of magic 2. Raises ProtocolError."""
    attributes, _, base_timestamp, max_timestamp, _, _, _, count = _BODY.unpack_from(batch.body)
    if not count:
        return []
    data = decompress(attributes & _CODEC, batch.body[_BODY.size :])
    is_append_time = attributes & _LOG_APPEND_TIME
    records: list[Record] = []
    base_offset, position = batch.base_offset, 0
    try:
        for _ in range(count):
            # Most numbers have one or two bytes. A call for each would double the time of this loop.
            if (byte := data[position]) < 0x80:
                position += 2
                end = position - 1 + (byte >> 1)
            elif (second := data[position + 1]) < 0x80:
                position += 3
                end = position - 1 + ((byte & 0x7F) >> 1 | second << 6)
            else:
                length, position = _varint(data, position)
                end = position + length
                position += 1
            if (byte := data[position]) < 0x80:
                time_delta = (byte >> 1) ^ -(byte & 1)
                position += 1
            else:
                time_delta, position = _varint(data, position)
            if (byte := data[position]) < 0x80:
                offset_delta = byte >> 1
                position += 1
            elif (second := data[position + 1]) < 0x80:
                offset_delta = (byte & 0x7F) >> 1 | second << 6
                position += 2
            else:
                offset_delta, position = _varint(data, position)
            if (byte := data[position]) < 0x80:
                key_length = (byte >> 1) ^ -(byte & 1)
                position += 1
            else:
                key_length, position = _varint(data, position)
            key = None
            if key_length >= 0:
                key = data[position : position + key_length]
                position += key_length
            timestamp = max_timestamp if is_append_time else base_timestamp + time_delta
            records.append((base_offset + offset_delta, key, data[position] == 1, timestamp, data[position:end]))
            if end <= position:
                raise ProtocolError("a record does not have the length that it claims")
            position = end
    except IndexError:
        raise ProtocolError("a batch ends within a record") from None
    if position != len(data):
        raise ProtocolError("the records do not fill their batch")
    return records
