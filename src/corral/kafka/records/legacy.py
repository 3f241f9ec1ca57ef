"""Reads message sets, the formats 0 and 1 that Kafka wrote before version 0.11. Other clusters still serve them."""

from __future__ import annotations

import struct
import zlib
from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import CODEC_MASK, LENGTH_END, LOG_APPEND_TIME, Record
from corral.kafka.records.compression import decompress

if TYPE_CHECKING:
    from collections.abc import Iterator

_HEAD: Final = struct.Struct(">qiIbb")
"""Offset, length, checksum, format, attributes."""
_CHECKED_FROM: Final = 16
_LENGTH: Final = struct.Struct(">i")
_TIMESTAMP: Final = struct.Struct(">q")


def read_message_set(data: bytes) -> Iterator[Record]:
    """The records of whole messages. Format 0 has no timestamps: they are -1. Raises ProtocolError."""
    for wrapper, magic, attributes in _messages(data):
        if not attributes & CODEC_MASK:
            yield wrapper
            continue
        inner = [record for record, _, _ in _messages(decompress(attributes & CODEC_MASK, wrapper.value or b""))]
        # Format 1 has relative offsets inside, and the wrapper has the offset of the last record (KIP-31).
        base_offset = wrapper.offset - inner[-1].offset if magic and inner else 0
        for record in inner:
            timestamp = wrapper.timestamp if attributes & LOG_APPEND_TIME else record.timestamp
            yield record._replace(offset=base_offset + record.offset, timestamp=timestamp)


def _messages(data: bytes) -> Iterator[tuple[Record, int, int]]:
    """Each message with its format and attributes."""
    start = 0
    try:
        while start < len(data):
            offset, length, crc, magic, attributes = _HEAD.unpack_from(data, start)
            end = start + LENGTH_END + length
            position = start + _HEAD.size
            if magic not in (0, 1) or end < position or zlib.crc32(data[start + _CHECKED_FROM : end]) != crc:
                raise ProtocolError(f"the message at offset {offset} is damaged")
            timestamp = _TIMESTAMP.unpack_from(data, position)[0] if magic else -1
            key, position = _read_bytes(data, position + magic * _TIMESTAMP.size)
            value, position = _read_bytes(data, position)
            if position != end:
                raise ProtocolError(f"the message at offset {offset} does not have the length that it claims")
            yield Record(offset, timestamp, key, value, ()), magic, attributes
            start = end
    except struct.error:
        raise ProtocolError("a message ends too early") from None


def _read_bytes(data: bytes, position: int) -> tuple[bytes | None, int]:
    (length,) = _LENGTH.unpack_from(data, position)
    position += _LENGTH.size
    return (None, position) if length < 0 else (data[position : position + length], position + length)
