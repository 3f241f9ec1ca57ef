"""Finds dimensions in records, and the narrowest type that holds their values."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.columns import ELEMENTS, Column, ColumnType
from corral.timeline.rollup.fields import READABLE
from corral.timeline.rollup.kinds import Kind

if TYPE_CHECKING:
    from collections.abc import Collection

    import duckdb

    from corral.timeline.specification.model import Specification

_WIDTH: Final = (ColumnType.LONG, ColumnType.DOUBLE, ColumnType.STRING)
"""Each type can hold the values of those before it."""
_ARRAY_OF: Final = {element: array for array, element in ELEMENTS.items()}
_SHORT_TYPES: Final = {Kind.LONG: ColumnType.LONG, Kind.DOUBLE: ColumnType.DOUBLE}
_DRUID_TYPES: Final = _SHORT_TYPES | {
    Kind.BOOLEAN: ColumnType.LONG,
    Kind.LONG_TEXT: ColumnType.LONG,
    Kind.DOUBLE_TEXT: ColumnType.DOUBLE,
    Kind.OBJECT: ColumnType.JSON,
    Kind.LONGS: ColumnType.LONGS,
    Kind.DOUBLES: ColumnType.DOUBLES,
    Kind.STRINGS: ColumnType.STRINGS,
}


def list_keys(connection: duckdb.DuckDBPyConnection) -> list[str]:
    """The top-level keys of the records in ``messages``, in the order in which they first appear."""
    rows = connection.execute(
        f"SELECT CASE WHEN {READABLE} THEN json_keys(value) END AS keys FROM messages "
        "GROUP BY keys ORDER BY min(record)"
    ).fetchall()
    return list(dict.fromkeys(key for (keys,) in rows for key in keys or () if key and "\0" not in key))


def keeps_objects(given: Specification) -> bool:
    """Whether a discovered field that is an object becomes a JSON column, as with Druid's schema discovery."""
    return given.types_discovered and not given.is_short


def widen(given: Specification, known: Column, kinds: Collection[Kind]) -> Column:
    """The column with a type that also holds values of these kinds. The order of the values does not matter."""
    if not known.is_auto and known.type is not ColumnType.LONG and known.type is not ColumnType.DOUBLE:
        return known
    types = _SHORT_TYPES if given.is_short else _DRUID_TYPES
    needed = {known.type, *(types.get(kind, ColumnType.STRING) for kind in kinds)}
    if ColumnType.JSON in needed:
        wider = ColumnType.JSON
    else:
        wider = max((ELEMENTS.get(each, each) for each in needed), key=_WIDTH.index)
        wider = _ARRAY_OF[wider] if needed & ELEMENTS.keys() else wider
    return known._replace(type=wider, is_auto=True)
