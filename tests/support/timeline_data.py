"""Datasources for tests, from rows written as dicts."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from corral.timeline.columns import TIME, Column, ColumnType, Merge, moment, quote, stored_types, text
from corral.timeline.engine import connect
from corral.timeline.storage import DataSet

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

_JSON_TYPES = {ColumnType.TIME: "TIMESTAMPTZ", ColumnType.DISTINCT: ["VARCHAR"], ColumnType.QUANTILES: ["DOUBLE"]}


def guessed_columns(rows: Sequence[dict[str, Any]]) -> list[Column]:
    """Texts are dimensions. Numbers are sums, except for whole numbers in ``dimension_…``."""
    columns = [Column(TIME, ColumnType.TIME)]
    for name, value in {name: value for row in rows for name, value in row.items() if value is not None}.items():
        if name == TIME:
            continue
        if isinstance(value, str):
            columns.append(Column(name, ColumnType.STRING))
        elif isinstance(value, int):
            columns.append(Column(name, ColumnType.LONG, None if name.startswith("dimension_") else Merge.SUM))
        else:
            columns.append(Column(name, ColumnType.DOUBLE, Merge.SUM))
    return columns


def add_rows(data_set: DataSet, rows: Sequence[dict[str, Any]], *, unit: str = "day", **commit: Any) -> None:
    """Commit rows. Times are ISO text; a column with a state gets the list of the values that are in it."""
    columns = data_set.manifest.columns
    structure = {column.name: _JSON_TYPES.get(column.type, "VARCHAR") for column in columns}
    selected = {name: quote(name) for name in stored_types(columns)}
    for column in columns:
        name = quote(column.name)
        if column.merge in (Merge.FIRST, Merge.LAST):
            selected[moment(column.name)] = f"CASE WHEN {name} IS NOT NULL THEN {TIME} END"
        elif column.type is ColumnType.DISTINCT:
            selected[column.name] = f"(SELECT approx_count_distinct(v) EXPORT_STATE FROM unnest({name}) AS t(v))"
        elif column.type is ColumnType.QUANTILES:
            selected[column.name] = f"(SELECT approx_quantile(v, 0.5) EXPORT_STATE FROM unnest({name}) AS t(v))"
    with connect() as connection:
        connection.execute(
            f"CREATE TABLE given AS SELECT unnest(from_json($1, {text(json.dumps([structure]))}), recursive := true)",
            [json.dumps(rows)],
        )
        items = ", ".join(f"{value} AS {quote(name)}" for name, value in selected.items())
        connection.execute(f"CREATE TABLE rows AS SELECT {items} FROM given")
        data_set.commit(data_set.write(connection, "rows", unit=unit), **commit)


def make_data_set(
    home: Path,
    name: str,
    rows: Sequence[dict[str, Any]],
    columns: Iterable[Column] | None = None,
    *,
    unit: str = "day",
) -> None:
    """Create a datasource with these rows below ``home``, one file for each ``unit`` of time.

    Without ``columns`` they are guessed from the values.
    """
    with DataSet.create(home, name, columns or guessed_columns(rows)) as data_set:
        add_rows(data_set, rows, unit=unit)
