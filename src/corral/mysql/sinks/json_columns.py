"""The value of each column type in a record, as Debezium's MySQL connector writes it."""

from __future__ import annotations

import base64
import struct
from contextlib import suppress
from datetime import datetime, timedelta
from json.encoder import encode_basestring as json_string
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from corral.mysql.binlog.tables import BINARY, Kind

if TYPE_CHECKING:
    from collections.abc import Callable
    from decimal import Decimal

    from corral.mysql.binlog.tables import Column

Decoders: TypeAlias = "Callable[[int | None], Callable[[bytes], str]]"
"""Gives the function that decodes strings with a collation."""

EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - values without a time zone are compared with it


def json_writer(column: Column, decoders: Decoders) -> Callable[[Any], object] | None:
    """The function that writes a value, which is not NULL, as JSON. None if ``str`` does that."""
    kind = column.kind
    if kind is Kind.STRING and column.collation == BINARY:
        return _uuid if column.is_uuid else _bytes
    if kind is Kind.STRING:
        decode = decoders(column.collation)
        return lambda value: json_string(decode(value))
    if kind in (Kind.ENUM, Kind.SET):
        members = list(map(decoders(column.collation), column.members or ()))
        if kind is Kind.ENUM:
            return ['""', *map(json_string, members)].__getitem__
        return lambda value: json_string(",".join(member for bit, member in enumerate(members) if value >> bit & 1))
    if kind is Kind.BITS:
        size = (column.bits + 7) // 8
        return (
            ("false", "true").__getitem__ if column.bits == 1 else lambda value: _bytes(value.to_bytes(size, "little"))
        )
    if kind is Kind.GEOMETRY:
        return _point if column.is_point else _geometry
    if kind in (Kind.DATE, Kind.DATETIME, Kind.TIMESTAMP):
        return _date_writer(column)
    return _WRITERS.get(kind)


def time_unit(column: Column) -> timedelta:
    """What the number counts that stands for a DATE or a DATETIME."""
    if column.kind is Kind.DATE:
        return timedelta(days=1)
    return timedelta(microseconds=1 if column.metadata[:1] > b"\3" else 1000)


def _date_writer(column: Column) -> Callable[[str], object]:
    """A date that no calendar has, such as 0000-00-00, is null; in a NOT NULL column it is the epoch."""
    epoch = '"1970-01-01T00:00:00Z"' if column.kind is Kind.TIMESTAMP else "0"
    invalid = "null" if column.is_nullable else epoch
    unit, parse = time_unit(column), datetime.fromisoformat

    def count(value: str) -> object:
        try:
            return (parse(value) - EPOCH) // unit
        except ValueError:
            return invalid

    def text(value: str) -> str:
        return invalid if value.startswith("0000") else f'"{value[:10]}T{value[11:]}Z"'

    return text if column.kind is Kind.TIMESTAMP else count


def _decimal(value: Decimal) -> str:
    text = str(value)  # much faster than a format
    return f'"{value:f}"' if "E" in text else f'"{text}"'


def _bytes(value: bytes) -> str:
    return f'"{base64.b64encode(value).decode()}"'


def uuid_text(value: bytes) -> str:
    """The text of a UUID's 16 bytes."""
    text = value.hex()  # much faster than the class UUID
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def _uuid(value: bytes) -> str:
    return f'"{uuid_text(value)}"'


def _shape(value: bytes) -> str:
    return f'"wkb":{_bytes(value[4:])},"srid":{int.from_bytes(value[:4], "little") or "null"}'


def _geometry(value: bytes) -> str:
    return f'{{{_shape(value)},"extensions":null}}'


def point_coordinates(value: bytes) -> tuple[float, ...]:
    """The x and the y of a POINT."""
    # The SRID, the byte order and the type come first. A NOT NULL column that was added to a table is empty.
    return struct.unpack_from("<2d" if value[4] else ">2d", value, 9) if value else (0.0, 0.0)


def _point(value: bytes) -> str:
    x, y = point_coordinates(value)
    return f'{{"x":{x},"y":{y},{_shape(value)}}}'


def shortest_float(value: float) -> float:
    """The shortest decimal that is the same FLOAT."""
    exact = struct.pack("<f", value)
    for digits in range(6, 10):
        short = float(f"{value:.{digits}g}")
        with suppress(OverflowError):
            if struct.pack("<f", short) == exact:
                return short
    return value


def _vector(value: bytes) -> str:
    return f"[{','.join(str(shortest_float(number)) for (number,) in struct.iter_unpack('<f', value))}]"


def microseconds(value: str) -> int:
    """The length of a TIME."""
    hours, minutes, seconds = value.lstrip("-").split(":")
    whole, _, fraction = seconds.partition(".")
    micros = (int(hours) * 3600 + int(minutes) * 60 + int(whole)) * 1_000_000 + int(fraction.ljust(6, "0"))
    return -micros if value.startswith("-") else micros


_WRITERS: Final[dict[Kind, Callable[[Any], object]]] = {
    Kind.DECIMAL: _decimal,
    Kind.FLOAT: shortest_float,
    Kind.JSON: json_string,
    Kind.TIME: microseconds,
    Kind.VECTOR: _vector,
}
