"""The rows of an answer as text, in the formats of Druid's SQL."""

from __future__ import annotations

import csv
import io
import json
import math
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.timeline.sql.errors import PlanError

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

    from corral.timeline.database import Result
    from corral.timeline.sql.statement import Statement

Row = Sequence[Any]
FORMATS: Final = {
    "object": "application/json",
    "array": "application/json",
    "objectlines": "text/plain",
    "arraylines": "text/plain",
    "csv": "text/csv",
}
"""The content types of the formats. Their names are in any letter case."""

_TYPES: Final = {
    "BIGINT": ("LONG", "BIGINT"),
    "INTEGER": ("LONG", "INTEGER"),
    "DOUBLE": ("DOUBLE", "DOUBLE"),
    "FLOAT": ("FLOAT", "FLOAT"),
    "VARCHAR": ("STRING", "VARCHAR"),
    "BOOLEAN": ("LONG", "BOOLEAN"),
    "TIMESTAMP": ("LONG", "TIMESTAMP"),
    "DATE": ("LONG", "DATE"),
}
"""Druid's type and that of SQL, for types of DuckDB. Others are arrays and sketches."""


class Headers(NamedTuple):
    """Which rows stand before the results."""

    names: bool = False
    types: bool = False
    sql_types: bool = False


class Writer:
    """Writes one answer, piece by piece. The end is a mark: without it the client knows that something is missing."""

    def __init__(self, result: Result, statement: Statement, format_: str, headers: Headers) -> None:
        """Raises PlanError."""
        self._format = format_.lower()
        if self._format not in FORMATS:
            raise PlanError(f"resultFormat {format_!r} is not one of object, array, objectLines, arrayLines, csv")
        if (headers.types or headers.sql_types) and not headers.names:
            raise PlanError("typesHeader and sqlTypesHeader need header")
        self.content_type = FORMATS[self._format]
        self._names = result.columns
        self._types = [
            _TYPES.get(name) or (str(kind), "ARRAY" if kind.startswith("ARRAY") else "OTHER")
            for name, kind in zip(result.types, statement.types, strict=True)
        ]
        settings = statement.settings
        self._converters = {
            place: convert
            for place, name in enumerate(result.types)
            if (convert := _converter(name, settings.zone, stringify_arrays=settings.stringify_arrays)) is not None
        }
        self._headers = headers
        self._is_json = self.content_type == "application/json"
        self._is_first = True

    def begin(self) -> str:
        """What stands before the results."""
        rows: list[Any] = []
        if self._headers.names and self._format.startswith("object"):
            described: dict[str, Any] = {}
            for name, (kind, sql_type) in zip(self._names, self._types, strict=True):
                types = {"type": kind} if self._headers.types else {}
                types |= {"sqlType": sql_type} if self._headers.sql_types else {}
                described[name] = types or None
            rows = [described]
        elif self._headers.names:
            rows = [self._names]
            rows += [[kind for kind, _ in self._types]] if self._headers.types else []
            rows += [[sql_type for _, sql_type in self._types]] if self._headers.sql_types else []
        return ("[" if self._is_json else "") + self._join(rows)

    def write_names(self, names: Row) -> str:
        """A header of CSV with other names than those of the result."""
        return self._join([names])

    def convert(self, rows: Sequence[Row]) -> Sequence[Row]:
        """Some results as numbers, texts and lists. Times are text."""
        if not self._converters or not rows:
            return rows
        columns: list[Any] = list(zip(*rows, strict=True))
        for place, convert in self._converters.items():
            columns[place] = [None if value is None else convert(value) for value in columns[place]]
        return list(zip(*columns, strict=True))

    def write(self, rows: Sequence[Row]) -> str:
        """Some results."""
        converted: Sequence[Any] = self.convert(rows)
        if self._format.startswith("object"):
            converted = [dict(zip(self._names, row, strict=True)) for row in converted]
        return self._join(converted)

    def end(self) -> str:
        """What stands after the results."""
        return "]\n" if self._is_json else "\n"

    def _join(self, rows: Sequence[Any]) -> str:
        if not rows:
            return ""
        if self._format == "csv":
            return _write_csv(rows)
        if not self._is_json:
            return "".join(f"{encode(row)}\n" for row in rows)
        comma = "" if self._is_first else ","
        self._is_first = False
        return f"{comma}{encode(rows)[1:-1]}"


def encode(value: Any) -> str:
    """JSON without spaces. A backslash is ``\\u005c``, because pydruid ends a text at a quote after ``\\\\``."""
    try:
        text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    except ValueError:
        text = json.dumps(_without_nan(value), separators=(",", ":"))
    return text.replace("\\\\", "\\u005c")


def _without_nan(value: Any) -> Any:
    """JSON has no infinite numbers. Druid writes them as text."""
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if isinstance(value, dict):
        return {key: _without_nan(each) for key, each in value.items()}
    return [_without_nan(each) for each in value] if isinstance(value, list | tuple) else value


def _write_csv(rows: Iterable[Row]) -> str:
    written = io.StringIO()
    writer = csv.writer(written, lineterminator="\n")
    for row in rows:
        writer.writerow([str(value).lower() if isinstance(value, bool) else value for value in _without_nan(row)])
    return written.getvalue()


def _converter(name: str, zone: ZoneInfo | None, *, stringify_arrays: bool) -> Callable[[Any], Any] | None:
    """What makes values of a type of DuckDB fit for JSON; None if they already are."""
    if name == "TIMESTAMP":
        return _format_utc if zone is None else lambda value: _format_local(value, zone)
    if name == "DATE":
        return _format_date
    if name.startswith("DECIMAL"):
        return float
    if name.endswith("]"):
        return _stringify if stringify_arrays else None
    if name in {"BOOLEAN", "VARCHAR", "JSON", "DOUBLE", "FLOAT"} or name.endswith(("INT", "INTEGER")):
        return None
    return _stringify


def _format_utc(value: datetime) -> str:
    return f"{value.isoformat(timespec='milliseconds')}Z"


def _format_local(value: datetime, zone: ZoneInfo) -> str:
    return value.replace(tzinfo=UTC).astimezone(zone).isoformat(timespec="milliseconds")


def _format_date(value: date) -> str:
    return f"{value.isoformat()}T00:00:00.000Z"


def _stringify(value: Any) -> str:
    return json.dumps(_without_nan(value), separators=(",", ":"), default=str)
