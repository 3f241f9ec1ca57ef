"""The jute binary encoding: big-endian integers, length-prefixed buffers, strings, vectors.

Source of the rules: Apache ZooKeeper's BinaryInputArchive and BinaryOutputArchive.

=========  ==========================================================
type       bytes
=========  ==========================================================
boolean    1 byte, any non-zero byte reads as true
int        4 bytes, signed
long       8 bytes, signed
buffer     int length, then the bytes; length -1 is null
ustring    int length in bytes, then UTF-8; length -1 is null
vector     int count, then the elements; a negative count reads as null
record     its fields in order, nothing around them
=========  ==========================================================

A Java writer encodes a character outside the basic plane, such as an emoji, as two surrogates of three bytes each. No
strict reader of UTF-8 accepts that, not even Java's. So both encodings are read, and only UTF-8 is written, which every
client can read. As in Java, other bytes that are not UTF-8 are read as U+FFFD.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import re
import struct
from typing import Final

DEFAULT_MAX_BUFFER: Final = 0xFFFFF
"""``jute.maxbuffer``: the largest frame in bytes that a peer accepts unless configured otherwise."""

_INT = struct.Struct(">i")
_LONG = struct.Struct(">q")
_SURROGATE: Final = re.compile(rb"\xed[\xa0-\xbf][\x80-\xbf]")
_SURROGATE_PAIR: Final = re.compile(rb"\xed[\xa0-\xaf][\x80-\xbf]\xed[\xb0-\xbf][\x80-\xbf]")
"""The two halves of one character, as Java's writer encodes them (CESU-8)."""


def hex64(number: int) -> str:
    """A session id or zxid as people read it: hexadecimal, without a sign."""
    return f"{number & 0xFFFFFFFFFFFFFFFF:#x}"


class JuteError(ValueError):
    """Bytes are not a valid encoding: too short, or with an impossible length."""


def encode_text(text: str) -> bytes:
    """UTF-8. A surrogate without its other half is written as Java does, so that no text is refused."""
    return text.encode("utf-8", "surrogatepass")


def decode_text(data: bytes) -> str:
    """Decode UTF-8, and characters that a Java writer encoded as two surrogates; other bytes become U+FFFD."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return data.decode("utf-8", "surrogates_or_replace")


def _surrogates_or_replace(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    start = error.start
    if _SURROGATE_PAIR.match(error.object, start):
        units = error.object[start : start + 6].decode("utf-8", "surrogatepass")
        return units.encode("utf-16", "surrogatepass").decode("utf-16"), start + 6
    if _SURROGATE.match(error.object, start):
        return "\ufffd", start + 3
    return "\ufffd", error.end


def _register_error_handler() -> None:
    import codecs

    codecs.register_error("surrogates_or_replace", _surrogates_or_replace)


_register_error_handler()


class Reader:
    """A cursor over encoded bytes.

    ``limit`` bounds the length of one buffer or string, in bytes; ``None`` leaves only the data's own end as bound.
    Every read raises :class:`JuteError` when the data ends first.
    """

    __slots__ = ("data", "end", "limit", "position")

    def __init__(self, data: bytes, position: int = 0, end: int | None = None, limit: int | None = None) -> None:
        self.data = data
        self.position = position
        self.end = len(data) if end is None else end
        self.limit = limit

    def __repr__(self) -> str:
        return f"Reader(position={self.position}, end={self.end})"

    @property
    def remaining(self) -> int:
        """Bytes not yet read."""
        return self.end - self.position

    def _advance(self, size: int) -> int:
        start = self.position
        if start + size > self.end:
            raise JuteError(f"record ends at byte {self.end}, {size} bytes wanted at {start}")
        self.position = start + size
        return start

    def read_boolean(self) -> bool:
        return self.data[self._advance(1)] != 0

    def read_int(self) -> int:
        value: int = _INT.unpack_from(self.data, self._advance(4))[0]
        return value

    def read_long(self) -> int:
        value: int = _LONG.unpack_from(self.data, self._advance(8))[0]
        return value

    def read_struct(self, layout: struct.Struct) -> tuple[int, ...]:
        return layout.unpack_from(self.data, self._advance(layout.size))

    def read_buffer(self) -> bytes | None:
        length = self.read_int()
        if length == -1:
            return None
        if length < 0 or (self.limit is not None and length > self.limit):
            raise JuteError(f"Unreasonable length = {length} at byte {self.position - 4}")
        start = self._advance(length)
        return self.data[start : start + length]

    def read_text(self) -> str | None:
        raw = self.read_buffer()
        return None if raw is None else decode_text(raw)


def write_boolean(out: bytearray, value: bool) -> None:
    out.append(1 if value else 0)


def write_int(out: bytearray, value: int) -> None:
    out += _INT.pack(value)


def write_buffer(out: bytearray, value: bytes | None) -> None:
    if value is None:
        out += b"\xff\xff\xff\xff"
    else:
        out += _INT.pack(len(value))
        out += value


def write_text(out: bytearray, value: str | None) -> None:
    write_buffer(out, None if value is None else encode_text(value))
