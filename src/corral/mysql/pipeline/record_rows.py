"""Rows from the images in change records: the reverse of ``sinks.json_columns``. The target's column types decide."""

from __future__ import annotations

import base64
import re
import struct
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.sinks.json_columns import EPOCH, time_unit

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from corral.mysql.binlog.rows import Row
    from corral.mysql.binlog.tables import Column, Table
    from corral.mysql.schema.tables import TableColumn

_UTF8MB4: Final = 45
_SCALE: Final = re.compile(r"(\d+)\)")
_CONNECT: Final = "org.apache.kafka.connect.data"
_MILLISECOND, _MICROSECOND = timedelta(milliseconds=1), timedelta(microseconds=1)
_UNITS: Final = {
    **dict.fromkeys((f"{_CONNECT}.Timestamp", f"{_CONNECT}.Time", "io.debezium.time.Timestamp"), _MILLISECOND),
    **dict.fromkeys(("io.debezium.time.MicroTimestamp", "io.debezium.time.MicroTime"), _MICROSECOND),
    **dict.fromkeys((f"{_CONNECT}.Date", "io.debezium.time.Date"), timedelta(days=1)),
}
"""By the name of a field's schema."""
_CUT_TO_MILLIS: Final = (f"{_CONNECT}.Timestamp", f"{_CONNECT}.Time")
_EXACT_IN_DOUBLE: Final = 10**15
"""No two whole numbers below this have the same double, wherever their point is."""
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_FOR_UUIDS: Final = ("uuid", "binary(16)", "varbinary(16)")
_LONG_DIGITS: Final = re.compile(r"[\d.]{18}")
_STRING_OR_NUMBER: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|(-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?)')
_SETTINGS: Final = {
    Kind.DECIMAL: "decimal.handling.mode=string, or precise with schemas",
    Kind.INTEGER: "its default bigint.unsigned.handling.mode, or schemas",
    Kind.STRING: "its default binary.handling.mode",
    **dict.fromkeys((Kind.DATE, Kind.TIME, Kind.DATETIME), "its default time.precision.mode"),
}
"""With which Debezium writes values that can be read exactly."""


class ImageReader:
    """Reads images that have the same fields."""

    def __init__(
        self,
        table: Table,
        fields: Sequence[Mapping[str, Any]],
        scales: Mapping[str, int | None] | None = None,
        checks: Mapping[str, Callable[[object], None]] | None = None,
        hidden: Collection[str] = (),
    ) -> None:
        """``table`` has the target's column for each field, and ``fields`` their schemas, if records carry them.

        ``scales`` has :func:`scale_of` for each field. ``checks`` judge the values of some fields. Those that are
        ``hidden`` become NULL, so their form does not matter.
        """
        columns = tuple(
            replace(column, collation=_UTF8MB4) if column.kind is Kind.STRING and column.collation != BINARY else column
            for column in table.columns
        )
        self.table = replace(table, columns=columns, primary_key=None)
        schemas = {field["field"]: field for field in fields}
        for name, scale in (scales or {}).items():
            if (scale or 0) > 3 and schemas.get(name, {}).get("name") in _CUT_TO_MILLIS:
                raise ValueError(
                    f"the field {name} lacks the microseconds: use Debezium's default time.precision.mode, or give the"
                    " column at the target three digits"
                )
        self._checks = [
            (index, checks[str(each.name)]) for index, each in enumerate(columns) if checks and each.name in checks
        ]
        self._readers = [
            (lambda _: None)
            if column.name in hidden
            else _unrounded(_reader(column, schemas.get(column.name, {})), (scales or {}).get(str(column.name)))
            for column in columns
        ]

    def row(self, image: Mapping[str, Any]) -> Row:
        """Raises ValueError with the column that does not fit."""
        if self._checks:
            fields = list(image.values())
            for index, check in self._checks:
                check(fields[index])
        values = []
        for read, (name, value) in zip(self._readers, image.items(), strict=True):
            try:
                values.append(None if value is None else read(value))
            except (ValueError, TypeError, AttributeError, LookupError, ArithmeticError, struct.error) as error:
                setting = _SETTINGS.get(self.table.columns[len(values)].kind)
                raise ValueError(
                    f"{value!r:.100} does not fit the type of the column {name} at the target: give it the source's"
                    f" type{f'. Debezium needs {setting}' if setting else ''}"
                ) from error
        return tuple(values)


def scale_of(column: TableColumn) -> int | None:
    """How many digits after the point a DECIMAL or a time keeps; None for other types."""
    if column.kind not in (Kind.DECIMAL, Kind.TIME, Kind.DATETIME, Kind.TIMESTAMP):
        return None
    match = _SCALE.search(column.full_type)
    return int(match[1]) if match else 0


def is_uuid_text(value: object, column: Column) -> bool:
    """Whether a value stands for 16 bytes in any mode: base64 and hex have no hyphens, and the text would not fit."""
    return column.full_type in _FOR_UUIDS and isinstance(value, str) and _UUID.fullmatch(value) is not None


def _unrounded(read: Callable[[Any], Any], scale: int | None) -> Callable[[Any], Any]:
    """Even a strict server rounds without an error, as after an ALTER TABLE that only the source has had."""
    if scale is None:
        return read

    def read_exactly(field: Any) -> Any:
        value = read(field)
        text = f"{value:f}" if isinstance(value, Decimal) else value
        may_be_rounded = isinstance(field, float) and not abs(field) * 10**scale < _EXACT_IN_DOUBLE
        if may_be_rounded or len(text.partition(".")[2].rstrip("0")) > scale:
            raise ValueError(field)
        return value

    return read_exactly


def _reader(column: Column, schema: Mapping[str, Any]) -> Callable[[Any], Any]:
    kind = column.kind
    if schema.get("name") == f"{_CONNECT}.Decimal":
        scale = int(schema["parameters"]["scale"])
        convert = int if kind is Kind.INTEGER else _reader(column, {})
        return lambda value: convert(f"{Decimal(f'{int.from_bytes(_bytes(value), signed=True)}E{-scale}'):f}")
    if schema.get("name", "").startswith("io.debezium.time.Nano"):
        raise ValueError(f"the field {column.name} counts nanoseconds: use Debezium's default time.precision.mode")
    if kind is Kind.STRING and column.collation != BINARY and schema.get("type") == "bytes":
        raise ValueError(
            f"the field {column.name} has bytes, and its column at the target text: give it the source's type"
        )
    if kind is Kind.STRING:
        return _binary_reader(column, schema) if column.collation == BINARY else str.encode
    if kind is Kind.INTEGER and column.unsigned and column.type == 8:
        # Debezium writes a BIGINT UNSIGNED with a sign.
        return lambda value: _integer(value) % 2**64
    if kind in (Kind.ENUM, Kind.SET):
        # Records have U+FFFD for the bytes of a binary member that are not UTF-8, so several can look alike.
        texts = [member.decode(errors="replace") for member in column.members or ()]
        numbers = {text: at for at, text in enumerate(texts, 1) if "\ufffd" not in text or texts.count(text) == 1}
        if kind is Kind.ENUM:
            return ({"": 0} | numbers).__getitem__
        return lambda value: sum(1 << numbers[member] - 1 for member in value.split(",")) if value else 0
    if kind in (Kind.DATE, Kind.DATETIME):
        unit = _UNITS.get(schema.get("name", ""), time_unit(column))
        write = _date if kind is Kind.DATE else str
        return lambda value: write(EPOCH + _integer(value) * unit)
    if kind is Kind.TIME:
        micros = _UNITS.get(schema.get("name", ""), _MICROSECOND) // _MICROSECOND
        return lambda value: _time(_integer(value) * micros)
    return _READERS[kind]


def _binary_reader(column: Column, schema: Mapping[str, Any]) -> Callable[[Any], bytes]:
    if schema.get("name") == "io.debezium.data.Uuid":
        return lambda value: UUID(value).bytes
    if column.full_type in _FOR_UUIDS:
        return lambda value: bytes.fromhex(value.replace("-", "")) if is_uuid_text(value, column) else _bytes(value)
    return _bytes


def _integer(value: Any) -> int:
    if not isinstance(value, int):
        raise TypeError(value)
    return int(value)


def _bytes(value: str) -> bytes:
    return base64.b64decode(value, validate=True)


def _float(value: Any) -> float:
    """Records have its shortest decimal, which a server does not find equal to the FLOAT."""
    number = float(value)
    (rounded,) = struct.unpack("<f", struct.pack("<f", number))
    # Nine digits identify each FLOAT, so this is a DOUBLE.
    if number not in (rounded, float(f"{number:.9g}")):
        raise ValueError(value)
    return float(rounded)


def _date(moment: datetime) -> str:
    if (moment - EPOCH) % timedelta(days=1):
        raise ValueError(moment)
    return moment.date().isoformat()


def _time(micros: int) -> str:
    seconds, fraction = divmod(abs(micros), 10**6)
    return f"{'-' if micros < 0 else ''}{seconds // 3600}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:06}"


def _timestamp(value: str) -> str:
    moment = datetime.fromisoformat(value)
    moment = moment.astimezone(UTC).replace(tzinfo=None) if moment.tzinfo else moment
    # No TIMESTAMP has the epoch, which records have in place of the zero value.
    return "0000-00-00 00:00:00" if moment == EPOCH else moment.isoformat(" ")


def _json(value: str) -> str:
    """Debezium writes the large and small doubles in JSON with all their digits, which a server reads inexactly."""
    return _STRING_OR_NUMBER.sub(_shortest, value.strip()) if _LONG_DIGITS.search(value) else value.strip()


def _shortest(match: re.Match[str]) -> str:
    text = match[1]
    if not text or not _LONG_DIGITS.search(text) or Decimal(text) != Decimal(float(text)):
        return match[0]
    is_integer = "." not in text and -(2**63) <= Decimal(text) < 2**64
    is_decimal = "." in text and text.endswith("0") and "e" not in text.lower()
    return text if is_integer or is_decimal else repr(float(text))


_READERS: Final[dict[Kind, Callable[[Any], Any]]] = {
    **dict.fromkeys((Kind.INTEGER, Kind.YEAR), _integer),
    Kind.FLOAT: _float,
    Kind.DOUBLE: float,
    Kind.DECIMAL: lambda value: Decimal(str(value)),
    Kind.BITS: lambda value: int(value) if isinstance(value, bool) else int.from_bytes(_bytes(value), "little"),
    Kind.TIMESTAMP: _timestamp,
    Kind.JSON: _json,
    Kind.GEOMETRY: lambda value: (value["srid"] or 0).to_bytes(4, "little") + _bytes(value["wkb"]),
    Kind.VECTOR: lambda value: struct.pack(f"<{len(value)}f", *value),
}
