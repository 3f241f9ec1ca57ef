"""A statement of DuckDB's SQL as one of Spark SQL over Iceberg tables."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.timeline.columns import SQL_TYPES, ColumnType, Merge, Scalar, quote, stored_types
from corral.timeline.expressions.scope import Literals
from corral.timeline.spark.operators import Operators, Relation
from corral.timeline.spark.values import TYPES, RefusedError, Term

if TYPE_CHECKING:
    import duckdb

    from corral.timeline.manifest import Manifest

_PARAMETER: Final = re.compile(r"""'[^']*'|"[^"]*"|\$(\d+)""")
"""A parameter, or a string or a name in which a dollar sign means nothing."""


class TableScan(NamedTuple):
    """A version of an Iceberg table, under the name that a statement uses."""

    alias: str
    metadata_location: str
    fields: Mapping[str, str]
    """The table's name for each column of the statement."""


class SparkStatement(NamedTuple):
    """A translated statement. Its result has DuckDB's names and types."""

    sql: str
    scans: Sequence[TableScan]
    columns: list[str]
    types: list[str]


def disable_optimizers(connection: duckdb.DuckDBPyConnection) -> None:
    """Keep only the folding of constants. The others would use the fact that the bound tables are empty."""
    [(names,)] = connection.execute(
        "SELECT string_agg(name, ',') FROM duckdb_optimizers() WHERE name <> 'expression_rewriter'"
    ).fetchall()
    connection.execute(f"SET GLOBAL disabled_optimizers = '{names}'")


def translate(
    cursor: duckdb.DuckDBPyConnection, sql: str, parameters: Sequence[object], tables: Mapping[str, Manifest]
) -> SparkStatement:
    """Bind a statement to empty temporary tables, and translate its plan. Raises RefusedError and duckdb.Error.

    The database of ``cursor`` needs :func:`disable_optimizers`.
    """
    for table, manifest in tables.items():
        columns = ", ".join(f"{quote(name)} {kind}" for name, kind in _types(manifest).items())
        cursor.execute(f"CREATE TEMPORARY TABLE {quote(table)} ({columns})")
    sql = _PARAMETER.sub(lambda found: _literal(parameters[int(found[1]) - 1]) if found[1] else found[0], sql)
    result = cursor.sql(sql)
    [(serialized,)] = cursor.execute("SELECT json_serialize_plan(?, optimize := true)", [sql]).fetchall()
    # One for each datasource: Spark confuses the columns of two scans of one table.
    scans: dict[str, TableScan] = {}

    def scan(table: str, positions: Sequence[int]) -> Relation:
        manifest = tables[table]
        if manifest.name not in scans:
            scans[manifest.name] = _scan(f"t{len(scans)}", manifest)
        return Relation(scans[manifest.name].alias, [_column(manifest, position) for position in positions])

    try:
        plan = json.loads(serialized)
        if plan["error"]:
            raise RefusedError(f"this statement ({plan['error_message']})")
        translated = Operators(scan).statement(plan["plans"][0])
    except RecursionError:
        raise RefusedError("a statement with so many levels") from None
    return SparkStatement(translated, list(scans.values()), list(result.columns), [str(kind) for kind in result.types])


def _literal(value: object) -> str:
    # Without the cast, a number with a fraction would be a DECIMAL.
    return f"CAST('{value!r}' AS DOUBLE)" if isinstance(value, float) else f"({Literals({}).bind(value)})"


def _types(manifest: Manifest) -> dict[str, str]:
    """The columns as queries see them."""
    return stored_types(manifest.columns) | {column.name: SQL_TYPES[column.type] for column in manifest.columns}


def _scan(alias: str, manifest: Manifest) -> TableScan:
    if manifest.table is None:
        advice = f"make it an Iceberg table with `corral timeline convert {shlex.quote(manifest.name)}`"
        raise RefusedError(f"the datasource {manifest.name}, which is a folder,", advice)
    fields = {f"f{position}": manifest.table.field_names[name] for position, name in enumerate(_types(manifest))}
    return TableScan(alias, manifest.table.metadata_location, fields)


def _column(manifest: Manifest, position: int) -> Term:
    types = list(_types(manifest).items())
    if position >= len(types):
        # DuckDB's row id, which a statement that needs no column reads.
        return Term("0L", "BIGINT")
    name, kind = types[position]
    column = next((each for each in manifest.columns if each.name == name), None)
    if column is not None and (column.is_multi_value or kind not in TYPES):
        what = "sketch" if column.merge is Merge.STATE else f"{kind} column"
        raise RefusedError(f"the {'multi-value dimension' if column.is_multi_value else what} {name}")
    if column is not None and column.is_auto and column.type is ColumnType.DOUBLE:
        return Term(f"(try_cast(f{position} AS DOUBLE) * 1F)", kind)
    if column is not None and column.scalar is Scalar.BOOLEAN:
        return Term(f"CAST(f{position} AS STRING)", kind)
    # The product keeps filters from Iceberg, which would skip the files and rows that have -0.0 for 0, or NaN.
    return Term(f"(f{position} * 1F)" if kind in {"FLOAT", "DOUBLE"} else f"f{position}", kind)
