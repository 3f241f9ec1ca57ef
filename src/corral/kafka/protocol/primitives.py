"""Kafka's primitive types, read from a buffer and appended to one.

All numbers are big-endian. A *compact* string, byte array or array has its length + 1 as an unsigned varint in front,
and 0 for null. The other ones have a fixed-size length, and -1 for null.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import struct
import sys
from typing import Final

from corral.kafka.protocol.limits import STRING_BYTES_MAX, TAGS_MAX

NO_UUID: Final = bytes(16)
"""The null value of a UUID field. A UUID is 16 bytes here, because it is mostly a key of a dictionary."""

_INT16: Final = struct.Struct(">h")
_INT32: Final = struct.Struct(">i")


class ProtocolError(Exception):
    """Bytes from a peer are not what Kafka's protocol allows."""


class LimitError(ProtocolError):
    """A message exceeds one of the limits in :mod:`corral.kafka.protocol.limits`. The text names the limit."""


class Reader:
    """Reads values one after the other from ``data``, which is bytes or a memoryview.

    Every method raises :class:`ProtocolError` if the data ends too early, and :class:`LimitError` after more than
    ``elements_max`` array elements and tagged fields.
    """

    __slots__ = ("data", "elements", "elements_max", "position")

    def __init__(self, data: bytes | memoryview, position: int = 0, elements_max: int = sys.maxsize) -> None:
        self.data = data
        self.position = position
        self.elements = 0
        """Array elements and tagged fields that the counts read so far announce."""
        self.elements_max = elements_max

    @property
    def remaining(self) -> int:
        """Number of bytes that are left."""
        return len(self.data) - self.position

    def take(self, size: int) -> bytes | memoryview:
        """The next ``size`` bytes: a copy if the data is bytes, a slice if it is a memoryview."""
        start = self.position
        end = start + size
        if size < 0 or end > len(self.data):
            raise ProtocolError(f"a value of {size} bytes at position {start} exceeds the {len(self.data)} bytes there")
        self.position = end
        return self.data[start:end]

    def read_varint(self) -> int:
        """An unsigned varint of at most 32 bits."""
        data = self.data
        position = self.position
        try:
            byte = data[position]
            if byte < 0x80:
                self.position = position + 1
                return byte
            value = byte & 0x7F
            for shift in (7, 14, 21, 28):
                position += 1
                byte = data[position]
                value |= (byte & 0x7F) << shift
                if byte < 0x80:
                    self.position = position + 1
                    return value
        except IndexError:
            raise ProtocolError(f"the data ends within a number at position {position}") from None
        raise ProtocolError(f"the number at position {self.position} has more than 32 bits")

    def _read_length(self, layout: struct.Struct) -> int:
        """A fixed-size length; -1 for null."""
        try:
            (length,) = layout.unpack_from(self.data, self.position)
        except struct.error:
            raise ProtocolError(f"the data ends within a length at position {self.position}") from None
        self.position += layout.size
        return int(length)

    def read_string(self) -> str | None:
        length = self._read_length(_INT16)
        return None if length < 0 else self._text(length)

    def read_compact_string(self) -> str | None:
        length = self.read_varint() - 1
        if length > STRING_BYTES_MAX:
            raise LimitError(f"A string has {length} bytes, and the limit is {STRING_BYTES_MAX}.")
        return None if length < 0 else self._text(length)

    def _text(self, length: int) -> str:
        start = self.position
        try:
            return str(self.take(length), "utf-8")
        except UnicodeDecodeError:
            raise ProtocolError(f"the string at position {start} is not UTF-8") from None

    def read_bytes(self) -> bytes | None:
        length = self._read_length(_INT32)
        return None if length < 0 else bytes(self.take(length))

    def read_compact_bytes(self) -> bytes | None:
        length = self.read_varint()
        return None if length == 0 else bytes(self.take(length - 1))

    def read_records(self) -> bytes | memoryview | None:
        """A byte array that is not copied if the data is a memoryview."""
        length = self._read_length(_INT32)
        return None if length < 0 else self.take(length)

    def read_compact_records(self) -> bytes | memoryview | None:
        length = self.read_varint()
        return None if length == 0 else self.take(length - 1)

    def read_count(self) -> int:
        """The number of elements of an array; -1 for null."""
        return self._check_count(self._read_length(_INT32))

    def read_compact_count(self) -> int:
        return self._check_count(self.read_varint() - 1)

    def read_tag_count(self) -> int:
        """The number of tagged fields at the end of a structure."""
        count = self.read_varint()
        if count > TAGS_MAX:
            raise LimitError(f"A structure has {count} tagged fields, and the limit is {TAGS_MAX}.")
        return count and self._check_count(count)

    def _check_count(self, count: int) -> int:
        # Every element takes at least one byte, so a larger count is wrong, and must not reserve any memory.
        if count > self.remaining:
            raise ProtocolError(f"an array of {count} elements exceeds the {self.remaining} bytes that are left")
        if count > 0:
            self.elements += count
            if self.elements > self.elements_max:
                raise LimitError(
                    f"The request has more than {self.elements_max} array elements and tagged fields, which is the "
                    "limit for this kind of request. Send several smaller requests."
                )
        return count


def skip_tags(reader: Reader) -> None:
    """Skip the tagged fields of a structure."""
    for _ in range(reader.read_tag_count()):
        reader.read_varint()
        reader.take(reader.read_varint())


def write_varint(out: bytearray, value: int) -> None:
    """Append an unsigned varint."""
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def write_string(out: bytearray, value: str | None) -> None:
    if value is None:
        out += b"\xff\xff"
        return
    data = value.encode()
    if len(data) > STRING_BYTES_MAX:
        raise ValueError(f"a string of {len(data)} bytes is longer than the 32767 that Kafka's protocol allows")
    out += _INT16.pack(len(data))
    out += data


def write_compact_string(out: bytearray, value: str | None) -> None:
    write_compact_bytes(out, None if value is None else value.encode())


def write_bytes(out: bytearray, value: bytes | memoryview | None) -> None:
    if value is None:
        out += b"\xff\xff\xff\xff"
        return
    out += _INT32.pack(len(value))
    out += value


def write_compact_bytes(out: bytearray, value: bytes | memoryview | None) -> None:
    if value is None:
        out.append(0)
        return
    write_varint(out, len(value) + 1)
    out += value


def write_count(out: bytearray, count: int) -> None:
    """Append the number of elements of an array; -1 for null."""
    out += _INT32.pack(count)


def write_compact_count(out: bytearray, count: int) -> None:
    write_varint(out, count + 1)
