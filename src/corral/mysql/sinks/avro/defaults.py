"""The default of a column as a value of the binlog.

Debezium copies the spelling of a default, so one column can get two schemas. Each spelling here gives the default that
Debezium takes from SHOW CREATE TABLE. If it garbles that one, the result is the column's value.
"""

from __future__ import annotations

import ipaddress
import math
import re
import struct
import unicodedata
from datetime import datetime
from decimal import ROUND_HALF_UP, Decimal
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.schema.declarations import NOW, ROUNDED_FLOAT

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.mysql.binlog.tables import Column
    from corral.mysql.schema.declarations import Declaration
    from corral.mysql.sinks.json_columns import Decoders

_EPOCH: Final = "1970-01-01 00:00:00"
_MOMENT: Final = re.compile(r"(\d{4})-(\d\d)-(\d\d)(?: (\d\d):(\d\d):(\d\d)(?:\.(\d*))?)?")
_TIME: Final = re.compile(r"(-?\d+:\d\d:\d\d)(?:\.(\d*))?")
_SHOWN_ESCAPES: Final = str.maketrans({"'": "''", "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\0": "\\0"})
"""SHOW CREATE TABLE writes these, and Debezium keeps them."""
_FIXED_STRING: Final = 254


def default_value(column: Column, declaration: Declaration, decoders: Decoders) -> Any:
    """The value of a column's default; None if the schema gets no default. Text, also of an ENUM or SET, is a str."""
    if not declaration.default:
        return None
    try:
        return _read(column, declaration, decoders)
    except (ValueError, ArithmeticError):
        # The source was ahead of the binlog when its default was read, and has another type.
        return None


def _read(column: Column, declaration: Declaration, decoders: Decoders) -> Any:
    kind, literal = column.kind, declaration.default
    if kind in (Kind.DATE, Kind.DATETIME, Kind.TIMESTAMP):
        return _read_moment(column, _EPOCH if literal == NOW else literal.removeprefix("'"))
    if literal == NOW:
        return None
    if kind is Kind.STRING and column.collation == BINARY:
        return _read_binary(column, declaration)
    if kind in (Kind.STRING, Kind.ENUM, Kind.SET):
        return _read_text(column, declaration, decoders(column.collation)).translate(_SHOWN_ESCAPES)
    if kind is Kind.TIME:
        match = _TIME.fullmatch(literal.removeprefix("'"))
        return match and match[1] + _fraction(column, match[2] or "")
    return _read_number(column, declaration)


def _is_bytes(literal: str) -> bool:
    return literal.startswith(("0x", "0b"))


def _as_bytes(literal: str) -> bytes:
    """A literal as a string. Text is in UTF-8."""
    if _is_bytes(literal):
        digits, digit_bits = literal[2:], 4 if literal[1] == "x" else 1
        return int(digits or "0", 2**digit_bits).to_bytes((len(digits) * digit_bits + 7) // 8)
    if literal.startswith("'"):
        return literal[1:].encode(errors="surrogateescape")
    if "e" in literal:
        return re.sub(r"\.0$|(?<=e)\+|(?<=e-)0", "", repr(float(literal))).encode()
    return f"{Decimal(literal):f}".encode()


def _is_fixed(column: Column) -> bool:
    return column.type == _FIXED_STRING or column.full_type.startswith(("char", "binary"))


def _read_binary(column: Column, declaration: Declaration) -> bytes:
    literal = declaration.default
    if literal.startswith("'") and declaration.type in ("INET4", "INET6"):
        return ipaddress.ip_address(literal[1:]).packed
    if literal.startswith("'") and declaration.type == "UUID":
        return bytes.fromhex(literal[1:].replace("-", ""))
    size = 1 if declaration.size is None else declaration.size
    return _as_bytes(literal).ljust(size if _is_fixed(column) else 0, b"\0")


def _read_text(column: Column, declaration: Declaration, decode: Callable[[bytes], str]) -> str:
    data = _as_bytes(declaration.default)
    text = decode(data) if _is_bytes(declaration.default) else data.decode(errors="replace")
    if column.kind is Kind.STRING:
        # MySQL cuts off the spaces that do not fit.
        return text.rstrip(" ") if _is_fixed(column) else text.rstrip(" ").ljust(len(text[: declaration.size]))
    members = list(map(decode, column.members or ()))
    if column.kind is Kind.ENUM:
        return _find_member(text, members)
    chosen = {_find_member(part, members) for part in text.split(",")}
    return ",".join(member for member in members if member in chosen)


def _find_member(text: str, members: Sequence[str]) -> str:
    """The member that the server has accepted a text for. Its collation may ignore case and accents."""
    for fold in (str, str.casefold, _without_accents):
        for member in members:
            if fold(member) == fold(text.rstrip(" ")):
                return member
    return text


def _without_accents(text: str) -> str:
    return "".join(each for each in unicodedata.normalize("NFKD", text.casefold()) if not unicodedata.combining(each))


def _read_number(column: Column, declaration: Declaration) -> Any:
    kind, literal = column.kind, declaration.default
    is_string = literal.startswith("'")
    if _is_bytes(literal) or (is_string and kind is Kind.BITS):
        number = Decimal(int.from_bytes(_as_bytes(literal)))
    else:
        number = Decimal(literal.removeprefix("'"))
    if kind in (Kind.FLOAT, Kind.DOUBLE):
        return _round_float(float(number), kind, declaration)
    if kind is Kind.DECIMAL:
        return number
    if kind not in (Kind.INTEGER, Kind.BITS, Kind.YEAR):
        return None
    # With an exponent the literal is a DOUBLE, whose halves are rounded to the even number.
    is_double = "e" in literal and not is_string and not _is_bytes(literal)
    whole = round(number) if is_double else int(number.to_integral_value(ROUND_HALF_UP))
    if kind is Kind.YEAR and (0 < whole < 100 or (is_string and not whole and literal != "'0000")):
        return whole + (2000 if whole < 70 else 1900)
    return whole


def _round_float(value: float, kind: Kind, declaration: Declaration) -> float:
    """The number as SHOW CREATE TABLE has it: with the declared fraction, or for a FLOAT with six digits."""
    digits = declaration.size if declaration.type == ROUNDED_FLOAT else None
    if digits is not None:
        whole = math.floor(value)
        value = whole + round((value - whole) * 10**digits) / 10**digits
    if kind is Kind.FLOAT:
        (value,) = struct.unpack("<f", struct.pack("<f", value))
    if digits is not None:
        return round(float(value), digits)
    return float(f"{value:.6g}") if kind is Kind.FLOAT else value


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
    return moment[:10] if column.kind is Kind.DATE else moment + _fraction(column, fraction)


def _fraction(column: Column, fraction: str) -> str:
    digits = column.metadata[0] if column.metadata else 0
    return f".{fraction.ljust(digits, '0')[:digits]}" if digits else ""
