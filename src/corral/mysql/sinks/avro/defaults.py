"""The default of a column as a value of the binlog, read as Debezium reads it."""

from __future__ import annotations

import re
from datetime import datetime
from decimal import ROUND_HALF_UP, Decimal
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import Kind
from corral.mysql.schema.declarations import NOW

if TYPE_CHECKING:
    from corral.mysql.binlog.tables import Column

_EPOCH: Final = "1970-01-01 00:00:00"
_MOMENT: Final = re.compile(r"(\d{4})\D?(\d\d?)\D?(\d\d?)(?:\D?(\d\d?)\D?(\d\d?)(?:\D?(\d\d?)(?:\.(\d*))?)?)?")
_TIME: Final = re.compile(r"(?:\S+-\S+ )?(-?\d+):(\d+)(?::(\d+(?:\.\d{0,6})?)\d*)?")
_PACKED_TIME: Final = re.compile(r"(-?\d+)(\d\d)(\d\d(?:\.\d{0,6})?)")


def default_value(column: Column, literal: str) -> Any:
    """The value for a :attr:`Declaration.default`; None if the schema gets no default.

    That of a string, an ENUM and a SET is its bytes, in UTF-8 if it is text.
    """
    if not literal:
        return None
    try:
        return _read(column, literal)
    except (ValueError, ArithmeticError):
        # Servers accept further spellings. Debezium leaves such a default out, too.
        return None


def _read(column: Column, literal: str) -> Any:
    kind, text = column.kind, literal.removeprefix("'")
    if literal.startswith(("0x", "0b")):
        digits, digit_bits = literal[2:], 4 if literal[1] == "x" else 1
        number = int(digits or "0", 2**digit_bits)
        if kind in (Kind.STRING, Kind.ENUM, Kind.SET):
            return number.to_bytes((len(digits) * digit_bits + 7) // 8)
        text = str(number)
    if kind in (Kind.DATE, Kind.DATETIME, Kind.TIMESTAMP):
        return _read_moment(column, _EPOCH if literal == NOW else text.strip())
    if literal == NOW:
        return None
    if kind in (Kind.STRING, Kind.ENUM, Kind.SET):
        return text.encode(errors="surrogateescape")
    if kind is Kind.TIME:
        match = _TIME.fullmatch(text.strip()) or _PACKED_TIME.fullmatch(text.strip().zfill(6))
        return match and ":".join(match.groups("0"))
    if kind in (Kind.FLOAT, Kind.DOUBLE):
        return float(text)
    if kind is Kind.DECIMAL:
        return Decimal(text)
    if kind is Kind.BITS and text != literal and literal.startswith("'") and not text.isdecimal():
        return int.from_bytes(text.encode(errors="surrogateescape"))
    if kind in (Kind.INTEGER, Kind.BITS, Kind.YEAR):
        number = int(Decimal(text).to_integral_value(ROUND_HALF_UP))
        return number + (2000 if number < 70 else 1900) if kind is Kind.YEAR and 0 < number < 100 else number
    return None


def _read_moment(column: Column, text: str) -> str | None:
    """A date that no calendar has is no default if the column allows NULL, and otherwise the epoch."""
    match = _MOMENT.fullmatch(text)
    *parts, fraction = match.groups("0") if match else ("0",) * 7
    year, month, day, hour, minute, second = map(int, parts)
    try:
        moment = datetime(year, month, day, hour, minute, second).isoformat(" ")  # noqa: DTZ001 - a column has no zone
    except ValueError:
        return None if column.is_nullable else _EPOCH
    if column.kind is Kind.TIMESTAMP and text == _EPOCH:
        return None if column.is_nullable else _EPOCH
    if column.kind is Kind.DATE:
        return moment[:10]
    digits = column.metadata[0] if column.metadata else 0
    return f"{moment}.{fraction.ljust(digits, '0')[:digits]}" if digits else moment
