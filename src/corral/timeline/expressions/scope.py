"""What names in filters and expressions refer to, and the values that go beside the SQL."""

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from corral.timeline.columns import Column, ColumnType, quote, text

if TYPE_CHECKING:
    from corral.timeline.expressions.periods import Interval


class ValueType(enum.StrEnum):
    """The types that expressions compute with."""

    LONG = "LONG"
    DOUBLE = "DOUBLE"
    STRING = "STRING"
    BOOLEAN = "BOOLEAN"
    """Druid's 1 and 0: :func:`corral.timeline.expressions.values.plain` makes numbers of them."""
    TIME = "TIMESTAMP"
    """Milliseconds since 1970 for Druid; a TIMESTAMP for DuckDB."""
    JSON = "COMPLEX<json>"
    DISTINCT = "COMPLEX<hyperUnique>"
    QUANTILES = "COMPLEX<quantilesDoublesSketch>"
    LONGS = "ARRAY<LONG>"
    DOUBLES = "ARRAY<DOUBLE>"
    STRINGS = "ARRAY<STRING>"


class Value(NamedTuple):
    """An expression of DuckDB and its type."""

    sql: str
    type: ValueType
    text: str | None = None
    """For a number that a record wrote as text or as a boolean: SQL for that text, which string operations use."""


MISSING: Final = Value("CAST(NULL AS VARCHAR)", ValueType.STRING)
"""A column that no row has: Druid reads it as null."""

_TYPES: Final = {
    ColumnType.TIME: ValueType.TIME,
    ColumnType.STRING: ValueType.STRING,
    ColumnType.LONG: ValueType.LONG,
    ColumnType.FLOAT: ValueType.DOUBLE,
    ColumnType.DOUBLE: ValueType.DOUBLE,
    ColumnType.JSON: ValueType.JSON,
    ColumnType.LONGS: ValueType.LONGS,
    ColumnType.DOUBLES: ValueType.DOUBLES,
    ColumnType.STRINGS: ValueType.STRINGS,
    ColumnType.DISTINCT: ValueType.DISTINCT,
    ColumnType.QUANTILES: ValueType.QUANTILES,
}


class Scope:
    """The columns that one statement can use, and its parameters.

    ``$1`` in the SQL is the first of :attr:`parameters`. All of them must be used, so each statement needs its own
    scope, and what a statement does not use must not be translated.
    """

    def __init__(
        self,
        columns: Mapping[str, Value],
        parameters: list[object] | None = None,
        times: Interval | None = None,
    ) -> None:
        """Nearly all times are in ``times``, if that is known: then some functions are faster."""
        self.times = times
        self._columns = dict(columns)
        self._virtual: dict[str, Callable[[], Value]] = {}
        self.parameters = [] if parameters is None else parameters

    @classmethod
    def of(cls, columns: Iterable[Column]) -> Self:
        """The columns of a data set, under their own names."""
        return cls({column.name: Value(quote(column.name), _TYPES[column.type]) for column in columns})

    def bind(self, value: object) -> str:
        """The parameter that stands for ``value``."""
        self.parameters.append(value)
        return f"${len(self.parameters)}"

    def define(self, name: str, translate: Callable[[], Value]) -> None:
        """Add a column that is computed. It hides one of the same name, but may use it."""
        self._virtual[name] = translate

    def find(self, name: str) -> Value:
        """The column with this name."""
        translate = self._virtual.pop(name, None)
        if translate is not None:
            self._columns[name] = translate()
        return self._columns.get(name, MISSING)

    def names(self) -> list[str]:
        """All columns, computed ones last."""
        return list(dict.fromkeys([*self._columns, *self._virtual]))


class Literals(Scope):
    """Writes values into the SQL instead of numbering them, so that an expression can be repeated or dropped."""

    def bind(self, value: object) -> str:
        """The value as SQL writes it."""
        if value is None:
            return "NULL"
        if isinstance(value, bool):
            return str(value).upper()
        if isinstance(value, list | tuple):
            return f"[{', '.join(map(self.bind, value))}]"
        if isinstance(value, datetime):
            return f"TIMESTAMP '{value}'"
        if isinstance(value, float) and not math.isfinite(value):
            return f"CAST('{value}' AS DOUBLE)"
        return text(value) if isinstance(value, str) else repr(value)
