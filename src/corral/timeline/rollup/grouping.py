"""SQL that makes one row of several."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from corral.timeline.columns import SQL_TYPES, TIME, Column, ColumnType, Merge, moment, quote, stored_types
from corral.timeline.expressions.scope import Literals

if TYPE_CHECKING:
    import duckdb

    from corral.timeline.expressions.granularity import Granularity
    from corral.timeline.specification.model import Specification

_LONG_MAX: Final = 2**63 - 1
_SKETCHES_AT_ONCE: Final = 5_000
STATES: Final = {
    ColumnType.DISTINCT: "'approx_count_distinct', ['VARCHAR']",
    ColumnType.QUANTILES: "'approx_quantile', ['DOUBLE', 'FLOAT'], [NULL, 0.5]",
}
"""Arguments of the function that reads stored sketches. DuckDB demands a quantile, but its value has no effect."""


def group(
    source: str,
    keys: Iterable[str],
    values: Mapping[str, str],
    sketches: Mapping[str, str],
    sketch_step: Granularity | None = None,
) -> str:
    """A SELECT with one row for each time and combination of ``keys``.

    Args:
        source: A table or view with the column ``__time``, and the keys.
        keys: Names of the dimensions.
        values: The aggregate function for each other column.
        sketches: Those that need much space.
        sketch_step: A longer step of time for them. Each is then computed once for a long step, and is in the first row
            of it: so the result is right for every time that is as long.
    """
    names = [TIME, *(quote(key) for key in keys)]
    fine = [*names, *(f"{sql} AS {quote(name)}" for name, sql in values.items())]
    wide = [f"{sql} AS {quote(name)}" for name, sql in sketches.items()]
    if not sketches or sketch_step is None:
        return f"SELECT {', '.join([*fine, *wide])} FROM {source} GROUP BY {', '.join(names)}"
    by = ", ".join(names)
    same = " AND ".join(f"fine.{name} IS NOT DISTINCT FROM wide.{name}" for name in names)
    columns = ["fine.*", *(f"wide.{quote(name)}" for name in sketches)]
    step = sketch_step.floor(f"{source}.{TIME}", Literals({}))
    return (
        f"SELECT {', '.join(columns)} FROM (SELECT {', '.join(fine)} FROM {source} GROUP BY {by}) AS fine "
        f"LEFT JOIN (SELECT {', '.join([f'min({source}.{TIME}) AS {TIME}', *names[1:], *wide])} FROM {source} "
        f"GROUP BY {', '.join([step, *names[1:]])}) AS wide ON {same}"
    )


def create_pending_table(
    connection: duckdb.DuckDBPyConnection, table: str, columns: Sequence[Column], given: Specification
) -> None:
    """Create a table for rows that will be stored. Sums of longs have 128 bits until :func:`merge_rows`."""
    types = stored_types(columns) | dict.fromkeys(_long_sums(columns) if given.is_rolled_up else (), "HUGEINT")
    connection.execute(f"CREATE TABLE {table} ({', '.join(f'{quote(name)} {kind}' for name, kind in types.items())})")


def _long_sums(columns: Iterable[Column]) -> list[str]:
    return [column.name for column in columns if column.merge is Merge.SUM and column.type is ColumnType.LONG]


def _merge(columns: Iterable[Column], source: str, given: Specification) -> str:
    """A SELECT that merges the rows of a datasource with equal times and dimensions."""
    keys: list[str] = []
    values: dict[str, str] = {}
    sketches: dict[str, str] = {}
    for column in columns:
        name = quote(column.name)
        time = quote(moment(column.name))
        if column.merge is None:
            if column.name != TIME:
                keys.append(column.name)
        elif column.merge is Merge.STATE:
            state = f"combine_aggr(to_aggregate_state({name}, {STATES[column.type]}))"
            sketches[column.name] = f"CAST({state} AS {SQL_TYPES[column.type]})"
        elif column.merge in (Merge.FIRST, Merge.LAST):
            values |= first_or_last(column, name, time)
        elif given.reads_changes and column.type is not ColumnType.LONG:
            values[column.name] = _decimal_sum(name)
        else:
            values[column.name] = f"{column.merge}({name})"
    return group(source, keys, values, sketches, given.sketch_step)


def _decimal_sum(value: str) -> str:
    """A sum without rounding errors if all values are decimals, so that a retracted amount leaves no remainder."""
    decimal = f"TRY_CAST(CAST({value} AS VARCHAR) AS DECIMAL(28, 10))"
    is_exact = f"bool_and(CAST(CAST({decimal} AS VARCHAR) AS DOUBLE) IS NOT DISTINCT FROM {value})"
    return f"CASE WHEN {is_exact} THEN CAST(CAST(sum({decimal}) AS VARCHAR) AS DOUBLE) ELSE fsum({value}) END"


def count_sketch_rows(connection: duckdb.DuckDBPyConnection, table: str, columns: Sequence[Column]) -> int:
    """The number of rows with a sketch. With a sketch step most rows have none."""
    has_sketch = " OR ".join(f"{quote(each.name)} IS NOT NULL" for each in columns if each.merge is Merge.STATE)
    if not has_sketch:
        return 0
    [(rows,)] = connection.execute(f"SELECT count(*) FROM {table} WHERE {has_sketch}").fetchall()
    return int(rows)


def merge_rows(
    connection: duckdb.DuckDBPyConnection, table: str, columns: Sequence[Column], given: Specification
) -> None:
    """Merge the rows of a table with equal times and dimensions, if the specification rolls up."""
    if not given.is_rolled_up:
        return
    sketch_step = given.sketch_step
    execute = connection.execute
    # DuckDB needs up to 50 kB for each sketch that it merges, and does not count them as its memory.
    parts = count_sketch_rows(connection, table, columns) // _SKETCHES_AT_ONCE + 1
    create_pending_table(connection, "merged", columns, given)
    time = TIME if sketch_step is None else sketch_step.floor(TIME, Literals({}))
    keys = ", ".join(
        [time, *(quote(column.name) for column in columns if column.merge is None and column.name != TIME)]
    )
    for part in range(parts):
        source = table
        if parts > 1:
            source = "part_of_rows"
            execute(
                f"CREATE OR REPLACE TEMP VIEW {source} AS SELECT * FROM {table} WHERE hash({keys}) % {parts} = {part}"
            )
        execute(f"INSERT INTO merged BY NAME {_merge(columns, source, given)}")
    if given.reads_changes:
        is_zero = " AND ".join(f"coalesce({quote(column.name)}, 0) = 0" for column in columns if column.merge)
        execute(f"DELETE FROM merged WHERE {is_zero}")
    for name in _long_sums(columns):
        _split_large_sums(connection, quote(name), columns)
    execute("DROP VIEW IF EXISTS part_of_rows")
    execute(f"DROP TABLE {table}")
    execute(f"ALTER TABLE merged RENAME TO {table}")


def _split_large_sums(connection: duckdb.DuckDBPyConnection, name: str, columns: Sequence[Column]) -> None:
    """Spread each sum in ``merged`` that exceeds 64 bits over several rows. Queries add them up with 128 bits."""
    is_large = f"abs({name}) > {_LONG_MAX}"
    if not connection.execute(f"SELECT 1 FROM merged WHERE {is_large} LIMIT 1").fetchall():
        return
    # The further rows must not add to other sums or to sketches. Extremes, first and last values can be repeated.
    sums = [quote(each.name) for each in columns if each.merge is Merge.SUM]
    values = {column: f"CASE WHEN {column} IS NOT NULL THEN 0 END" for column in sums}
    values |= {quote(each.name): "NULL" for each in columns if each.merge is Merge.STATE}
    values[name] = f"sign({name}) * {_LONG_MAX}"
    replaced = ", ".join(f"{sql} AS {column}" for column, sql in values.items())
    connection.execute(
        f"INSERT INTO merged SELECT merged.* REPLACE ({replaced}) "
        f'FROM merged, range(CAST(abs({name}) // {_LONG_MAX} AS BIGINT)) AS pieces(" row") WHERE {is_large}'
    )
    connection.execute(f"UPDATE merged SET {name} = {name} % {_LONG_MAX} WHERE {is_large}")


def first_or_last(column: Column, value: str, time: str) -> dict[str, str]:
    """The value and its time. Among equal times the value decides, because rows have no order."""
    extreme = "min" if column.merge is Merge.FIRST else "max"
    return {
        column.name: f"arg_{extreme}({value}, CASE WHEN {time} IS NOT NULL THEN row({time}, {value}) END)",
        moment(column.name): f"{extreme}(CASE WHEN {value} IS NOT NULL THEN {time} END)",
    }
