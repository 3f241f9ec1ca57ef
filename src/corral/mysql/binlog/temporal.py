"""Dates and times of row events, as the text that the server shows.

Text, because Python's types cannot hold ``0000-00-00`` or ``2023-02-00``, which are legal values.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC).replace(tzinfo=None)
_TWO_DIGITS: Final = [f"{value:02d}" for value in range(64)]
_HOURS_AND_MINUTES: Final = [f"{hours}:{minutes}:" for hours in _TWO_DIGITS[:32] for minutes in _TWO_DIGITS]


def date(data: bytes, position: int) -> str:
    """A DATE of 3 bytes."""
    value = data[position] | data[position + 1] << 8 | data[position + 2] << 16
    return f"{value >> 9:04d}-{value >> 5 & 15:02d}-{value & 31:02d}"


def old_timestamp(data: bytes, position: int) -> str:
    """A TIMESTAMP of a table from before MySQL 5.6."""
    return _from_epoch(int.from_bytes(data[position : position + 4], "little"))


def old_datetime(data: bytes, position: int) -> str:
    """A DATETIME of a table from before MySQL 5.6: its decimal digits."""
    digits = f"{int.from_bytes(data[position : position + 8], 'little'):014d}"
    day, time = digits[:8], digits[8:]
    return f"{day[:4]}-{day[4:6]}-{day[6:]} {time[:2]}:{time[2:4]}:{time[4:]}"


def old_time(data: bytes, position: int) -> str:
    """A TIME of a table from before MySQL 5.6: its decimal digits."""
    value = int.from_bytes(data[position : position + 3], "little", signed=True)
    digits = f"{abs(value):06d}"
    return f"{'-' if value < 0 else ''}{digits[:-4]}:{digits[-4:-2]}:{digits[-2:]}"


def packed_datetime(value: int, digits: int) -> str:
    """A DATETIME from its 64 bits of JSON, or of a row: 40 bits and 24 bits of microseconds."""
    whole = value >> 24
    text = _day(whole >> 17) + _HOURS_AND_MINUTES[whole >> 6 & 2047] + _TWO_DIGITS[whole & 63]
    return f"{text}.{value & 0xFFFFFF:06d}"[: 20 + digits] if digits else text


@lru_cache(8192)
def _day(value: int) -> str:
    year, month = divmod(value >> 5, 13)
    return f"{year:04d}-{month:02d}-{value & 31:02d} "


def packed_time(value: int, digits: int) -> str:
    """A TIME from its 64 bits of JSON, or of a row."""
    sign, value = ("-", -value) if value < 0 else ("", value)
    micros, value = value & 0xFFFFFF, value >> 24
    text = f"{sign}{value >> 12 & 1023:02d}:{value >> 6 & 63:02d}:{value & 63:02d}"
    return f"{text}.{micros:06d}"[: len(text) + 1 + digits] if digits else text


def readers_of(kind: str, digits: int) -> tuple[Callable[[bytes, int], str], int]:
    """The function that reads a DATETIME, TIMESTAMP or TIME, and its size. ``digits`` is the number of decimals."""
    size = (digits + 1) // 2
    # What the fraction's bytes are multiplied with to become microseconds.
    unit = 100 ** (3 - size)

    if kind == "datetime":
        bits, one, end = 8 * size, 100**size, 1 + digits
        mask, from_bytes = (1 << bits) - 1, int.from_bytes

        def read_datetime(data: bytes, position: int) -> str:
            value = from_bytes(data[position : position + 5 + size])
            whole = value >> bits
            day, minute = _day(whole >> 17 & 0x3FFFFF), _HOURS_AND_MINUTES[whole >> 6 & 2047]
            if not digits:
                return f"{day}{minute}{_TWO_DIGITS[whole & 63]}"
            # The leading 1 keeps the zeros, which is faster than a format with a width.
            return f"{day}{minute}{_TWO_DIGITS[whole & 63]}.{str(one + (value & mask))[1:end]}"

        return read_datetime, 5 + size

    if kind == "timestamp":

        def read_timestamp(data: bytes, position: int) -> str:
            seconds = int.from_bytes(data[position : position + 4], "big")
            fraction = int.from_bytes(data[position + 4 : position + 4 + size], "big")
            text = _from_epoch(seconds)
            return f"{text}.{fraction * unit:06d}"[: 20 + digits] if digits else text

        return read_timestamp, 4 + size

    zero = 0x800000 << 8 * size

    def read_time(data: bytes, position: int) -> str:
        value = int.from_bytes(data[position : position + 3 + size], "big") - zero
        sign, value = (-1, -value) if value < 0 else (1, value)
        whole, fraction = value >> 8 * size, value & (1 << 8 * size) - 1
        return packed_time(sign * (whole << 24 | fraction * unit), digits)

    return read_time, 3 + size


@lru_cache(4096)
def _from_epoch(seconds: int) -> str:
    if not seconds:
        return "0000-00-00 00:00:00"
    return (_EPOCH + timedelta(seconds=seconds)).isoformat(" ")
