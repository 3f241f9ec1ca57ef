"""The tables that describe datasources: INFORMATION_SCHEMA, and Druid's schema ``sys``."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.timeline.columns import TIME, Column, ColumnType, quote, text
from corral.timeline.database import readable_manifests
from corral.timeline.expressions.periods import format_instant
from corral.timeline.expressions.scope import ValueType
from corral.timeline.sql.errors import PlanError

if TYPE_CHECKING:
    from corral.timeline.catalog import Catalog

Row = Sequence[object]


class JdbcType(NamedTuple):
    """A type under its name in SQL and its number in java.sql.Types."""

    name: str
    number: int


JDBC_TYPES: Final = {
    ColumnType.TIME: JdbcType("TIMESTAMP", 93),
    ColumnType.STRING: JdbcType("VARCHAR", 12),
    ColumnType.LONG: JdbcType("BIGINT", -5),
    ColumnType.FLOAT: JdbcType("FLOAT", 6),
    ColumnType.DOUBLE: JdbcType("DOUBLE", 8),
    ColumnType.JSON: JdbcType("COMPLEX<json>", 1111),
    ColumnType.LONGS: JdbcType("ARRAY", 2003),
    ColumnType.DOUBLES: JdbcType("ARRAY", 2003),
    ColumnType.STRINGS: JdbcType("ARRAY", 2003),
    ColumnType.DISTINCT: JdbcType("OTHER", 1111),
    ColumnType.QUANTILES: JdbcType("OTHER", 1111),
}
_PRECISION: Final = {ColumnType.LONG: 19, ColumnType.FLOAT: 15, ColumnType.DOUBLE: 15}
_SERVER: Final = "corral"

_LONGS: Final = frozenset(
    ["ORDINAL_POSITION", "CHARACTER_MAXIMUM_LENGTH", "CHARACTER_OCTET_LENGTH", "NUMERIC_PRECISION",
     "NUMERIC_PRECISION_RADIX", "NUMERIC_SCALE", "DATETIME_PRECISION", "JDBC_TYPE", "size", "partition_num",
     "num_replicas", "num_rows", "is_active", "is_published", "is_available", "is_realtime", "is_overshadowed",
     "replication_factor", "plaintext_port", "tls_port", "curr_size", "max_size", "is_leader", "duration",
     "runner_status_code", "healthy", "suspended"]
)  # fmt: skip
"""The columns with numbers. All others are texts."""


class SystemTables:
    """Makes these tables from the manifests of all datasources, when a statement reads them."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    def read(self, schema: str, name: str) -> tuple[str, dict[str, ValueType]]:
        """A SELECT with the rows of a table, and the types of its columns. Raises PlanError."""
        tables = _TABLES[schema.lower()]
        found = next((table for table in tables if table.lower() == name.lower()), None)
        if found is None:
            raise PlanError(f"there is no table {schema}.{name}; there are {', '.join(tables)}")
        columns, make_rows = tables[found]
        rows = ", ".join(f"({', '.join(map(_literal, row))})" for row in make_rows(self._catalog))
        kinds = {column: ValueType.LONG if column in _LONGS else ValueType.STRING for column in columns}
        listed = ", ".join(
            f"CAST({quote(column)} AS {'BIGINT' if kind is ValueType.LONG else 'VARCHAR'}) AS {quote(column)}"
            for column, kind in kinds.items()
        )
        nothing = f"({', '.join(['NULL'] * len(columns))})"
        source = f"(VALUES {rows or nothing}) AS _({', '.join(map(quote, columns))})"
        return f"SELECT {listed} FROM {source}{'' if rows else ' WHERE false'}", kinds


def _literal(value: object) -> str:
    if value is None:
        return "NULL"
    return text(value) if isinstance(value, str) else str(value)


def _schemata(_catalog: Catalog) -> Iterator[Row]:
    for schema in ("INFORMATION_SCHEMA", "druid", "lookup", "sys", "view"):
        yield "druid", schema, None, None, None, None, None


def _tables(catalog: Catalog) -> Iterator[Row]:
    for manifest in readable_manifests(catalog):
        yield "druid", "druid", manifest.name, "TABLE", "NO", "NO"
    for schema, tables in _TABLES.items():
        for name in tables:
            yield "druid", _written(schema), name, "SYSTEM_TABLE", "NO", "NO"


def _written(schema: str) -> str:
    return "INFORMATION_SCHEMA" if schema == "information_schema" else schema


def _columns(catalog: Catalog) -> Iterator[Row]:
    for manifest in readable_manifests(catalog):
        for place, column in enumerate(manifest.columns, 1):
            yield _column("druid", manifest.name, column, place)
    for schema, tables in _TABLES.items():
        for name, (columns, _) in tables.items():
            for place, each in enumerate(columns, 1):
                kind = ColumnType.LONG if each in _LONGS else ColumnType.STRING
                yield _column(_written(schema), name, Column(each, kind), place)


def _column(schema: str, table: str, column: Column, place: int) -> Row:
    kind = JDBC_TYPES[column.type]
    precision = _PRECISION.get(column.type)
    return (
        "druid",
        schema,
        table,
        column.name,
        place,
        "",
        "NO" if column.name == TIME else "YES",
        kind.name,
        None,
        None,
        precision,
        None if precision is None else 10,
        0 if column.type is ColumnType.LONG else None,
        3 if column.type is ColumnType.TIME else None,
        "UTF-8" if column.type is ColumnType.STRING else None,
        None,
        kind.number,
    )


def _routines(_catalog: Catalog) -> Iterator[Row]:
    from corral.timeline.sql.aggregates import AGGREGATES
    from corral.timeline.sql.functions import SCALARS

    for name in sorted({*AGGREGATES, *SCALARS}):
        is_aggregate = "YES" if name in AGGREGATES else "NO"
        yield "druid", "INFORMATION_SCHEMA", name, "FUNCTION", is_aggregate, f"{name}(...)"


def _segments(catalog: Catalog) -> Iterator[Row]:
    for manifest in readable_manifests(catalog):
        name = manifest.name
        dimensions = [column.name for column in manifest.columns if column.merge is None and column.name != TIME]
        metrics = [column.name for column in manifest.columns if column.merge is not None]
        places: dict[tuple[int, int], int] = {}
        for segment in manifest.segments:
            interval = segment.start_ms, segment.end_ms
            place = places[interval] = places.get(interval, -1) + 1
            yield (
                f"{name}_{segment.file.rpartition('/')[2]}",
                name,
                format_instant(segment.start_ms),
                format_instant(segment.end_ms),
                segment.size,
                str(manifest.version),
                place,
                1,
                segment.rows,
                *(1, 1, 1, 0, 0),
                json.dumps({"type": "numbered", "partitionNum": place}),
                json.dumps(dimensions),
                json.dumps(metrics),
                None,
                1,
            )


def _servers(catalog: Catalog) -> Iterator[Row]:
    size = sum(segment.size for manifest in readable_manifests(catalog) for segment in manifest.segments)
    yield _SERVER, "localhost", -1, -1, "historical", "_default_tier", size, size, None, None


def _server_segments(catalog: Catalog) -> Iterator[Row]:
    for row in _segments(catalog):
        yield _SERVER, row[0]


def _supervisors(catalog: Catalog) -> Iterator[Row]:
    for manifest in readable_manifests(catalog):
        name = manifest.name
        given: Any = manifest.specification
        if given:
            spec = given.get("spec", given)
            topics = spec.get("ioConfig", {})
            source = topics.get("topic") or topics.get("topicPattern")
            suspended = int(bool(given.get("suspended")))
            yield (
                name,
                None,
                None,
                None,
                given.get("type", "kafka"),
                source,
                suspended,
                json.dumps(_without_secrets(given)),
            )


def _without_secrets(given: Any) -> Any:
    """Passwords of consumers stand in specifications."""
    if isinstance(given, dict):
        return {
            key: "*****" if key == "consumerProperties" else _without_secrets(value) for key, value in given.items()
        }
    return [_without_secrets(each) for each in given] if isinstance(given, list) else given


def _nothing(_catalog: Catalog) -> Iterator[Row]:
    return iter(())


_TABLES: Final[dict[str, dict[str, tuple[list[str], Callable[[Catalog], Iterator[Row]]]]]] = {
    "information_schema": {
        "SCHEMATA": (
            ["CATALOG_NAME", "SCHEMA_NAME", "SCHEMA_OWNER", "DEFAULT_CHARACTER_SET_CATALOG",
             "DEFAULT_CHARACTER_SET_SCHEMA", "DEFAULT_CHARACTER_SET_NAME", "SQL_PATH"],
            _schemata,
        ),
        "TABLES": (
            ["TABLE_CATALOG", "TABLE_SCHEMA", "TABLE_NAME", "TABLE_TYPE", "IS_JOINABLE", "IS_BROADCAST"],
            _tables,
        ),
        "COLUMNS": (
            ["TABLE_CATALOG", "TABLE_SCHEMA", "TABLE_NAME", "COLUMN_NAME", "ORDINAL_POSITION", "COLUMN_DEFAULT",
             "IS_NULLABLE", "DATA_TYPE", "CHARACTER_MAXIMUM_LENGTH", "CHARACTER_OCTET_LENGTH", "NUMERIC_PRECISION",
             "NUMERIC_PRECISION_RADIX", "NUMERIC_SCALE", "DATETIME_PRECISION", "CHARACTER_SET_NAME", "COLLATION_NAME",
             "JDBC_TYPE"],
            _columns,
        ),
        "ROUTINES": (
            ["ROUTINE_CATALOG", "ROUTINE_SCHEMA", "ROUTINE_NAME", "ROUTINE_TYPE", "IS_AGGREGATOR", "SIGNATURES"],
            _routines,
        ),
    },
    "sys": {
        "segments": (
            ["segment_id", "datasource", "start", "end", "size", "version", "partition_num", "num_replicas",
             "num_rows", "is_active", "is_published", "is_available", "is_realtime", "is_overshadowed", "shard_spec",
             "dimensions", "metrics", "last_compaction_state", "replication_factor"],
            _segments,
        ),
        "servers": (
            ["server", "host", "plaintext_port", "tls_port", "server_type", "tier", "curr_size", "max_size",
             "is_leader", "start_time"],
            _servers,
        ),
        "server_segments": (["server", "segment_id"], _server_segments),
        "tasks": (
            ["task_id", "group_id", "type", "datasource", "created_time", "queue_insertion_time", "status",
             "runner_status", "duration", "location", "host", "plaintext_port", "tls_port", "error_msg"],
            _nothing,
        ),
        "supervisors": (
            ["supervisor_id", "state", "detailed_state", "healthy", "type", "source", "suspended", "spec"],
            _supervisors,
        ),
    },
}  # fmt: skip
