"""DECIMAL columns: groups of nine digits in four bytes."""

from __future__ import annotations

from decimal import Context, Decimal
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_BYTES: Final = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)
"""The size of a group of 0 to 9 digits."""
_EXACT: Final = Context(prec=18)
"""For values of two groups at most."""


def decimal_reader(precision: int, scale: int) -> tuple[Callable[[bytes, int], Decimal], int]:
    """The function that reads a DECIMAL(precision, scale), and its size in bytes."""
    whole_groups, whole_rest = divmod(precision - scale, 9)
    groups, rest = divmod(scale, 9)
    digits = [whole_rest] * (whole_rest > 0) + [9] * (whole_groups + groups) + [rest] * (rest > 0)
    parts = []
    offset = 0
    for count in digits:
        parts.append((offset, offset + _BYTES[count], 10**count))
        offset += _BYTES[count]
    size = offset
    ones = (1 << 8 * size) - 1
    sign_bit = 1 << 8 * size - 1
    shift, last_factor = 8 * _BYTES[digits[-1]], 10 ** digits[-1]
    mask, exponent, from_bytes = (1 << shift) - 1, Decimal(-scale), int.from_bytes

    def read_short(data: bytes, position: int) -> Decimal:
        value = from_bytes(data[position : position + size]) ^ sign_bit
        if value & sign_bit:
            return read(data, position)
        return _EXACT.scaleb((value >> shift) * last_factor + (value & mask), exponent)

    def read(data: bytes, position: int) -> Decimal:
        value = int.from_bytes(data[position : position + size], "big") ^ sign_bit
        sign = ""
        if value & sign_bit:
            value ^= ones
            sign = "-"
        raw = value.to_bytes(size, "big")
        number = 0
        for start, end, factor in parts:
            number = number * factor + int.from_bytes(raw[start:end], "big")
        # The constructor keeps every digit; arithmetic would round to 28.
        return Decimal(f"{sign}{number}E-{scale}" if scale else f"{sign}{number}")

    return read_short if len(parts) <= 2 else read, size
