"""Avro's binary encoding of primitive values.

A library would need a dictionary for each row and each envelope, and try the branches of each union. That takes several
times as long as all other work of a task.
"""

from __future__ import annotations

import struct
from typing import Final

_LAST: Final = [bytes((n,) if n < 0x80 else (n & 0x7F | 0x80, n >> 7)) for n in range(0x4000)]
"""The end of a varint for its highest 14 bits."""
_INNER: Final = [bytes((n & 0x7F | 0x80, n >> 7 | 0x80)) for n in range(0x4000)]
"""Two bytes of a varint that goes on."""

FIRST: Final = b"\0"
SECOND: Final = b"\2"
"""The branches of a union."""

write_float: Final = struct.Struct("<f").pack
write_double: Final = struct.Struct("<d").pack


def write_long(value: int) -> bytes:
    """An int or a long, as a zigzag varint."""
    n = value + value if value >= 0 else ~(value + value)
    if n < 0x4000:
        return _LAST[n]
    if n < 0x1000_0000:
        return _INNER[n & 0x3FFF] + _LAST[n >> 14]
    # Python computes faster with numbers below 2^30.
    low, n = n & 0xFFF_FFFF, n >> 28
    start = _INNER[low & 0x3FFF] + _INNER[low >> 14]
    if n < 0x4000:
        return start + _LAST[n]
    if n < 0x1000_0000:
        return start + _INNER[n & 0x3FFF] + _LAST[n >> 14]
    return start + _INNER[n & 0x3FFF] + _INNER[n >> 14 & 0x3FFF] + _LAST[n >> 28]


def write_bytes(value: bytes) -> bytes:
    """Bytes, or the UTF-8 of a string."""
    size = len(value)
    return (_LAST[size + size] if size < 0x2000 else write_long(size)) + value


def write_string(value: str) -> bytes:
    """A string."""
    return write_bytes(value.encode())


def write_unscaled(value: int) -> bytes:
    """The digits of a decimal, in as few bytes as Java's BigInteger takes."""
    size = (value if value >= 0 else ~value).bit_length() // 8 + 1
    return _LAST[size + size] + value.to_bytes(size, signed=True)
