"""Finds signs that a datasource of change records differs from its table, although no record says so.

Each sign is a warning, because a stop would also keep out the snapshot that corrects the rows.
"""

from __future__ import annotations

import json
import zlib
from typing import TYPE_CHECKING, Final

from corral.timeline.columns import TIME, ColumnType, Merge, quote
from corral.timeline.rollup import row_state
from corral.timeline.segments import list_intervals
from corral.timeline.specification.model import Function

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    import duckdb

    from corral.timeline.manifest import Segment
    from corral.timeline.specification.model import Specification
    from corral.timeline.writer import Writer

_DECIDING: Final = ("time", "step", "step_zone", "dimensions", "measures", "where", "fields")
"""The parts of a specification that decide what a row adds."""
_EXACT_CENTS_MAX: Final = 1e13
_UNTIL_SNAPSHOT: Final = "until the topic has a new snapshot of the table"
_NEGATIVE: Final = (
    "a count is below zero, so the topic lacks changes or has repeated some, and the figures differ from the table's: "
    "give the table a primary key, and fill a new datasource from a new topic"
)
_ROUNDED: Final = (
    "the change records have no primary key, so a sum of doubles is exact only to 15 digits of the largest value that "
    "it has ever had"
)


def fingerprint(given: Specification) -> int:
    """Differs between specifications for which the same row can add different figures."""
    return zlib.crc32(json.dumps([given.given.get(name) for name in _DECIDING], sort_keys=True, default=str).encode())


def find_drift(
    connection: duckdb.DuckDBPyConnection,
    given: Specification,
    state: row_state.RowState,
    data_set: Writer,
    kept: Sequence[Segment],
) -> Iterator[str]:
    """The warnings for the ``kept`` files of a datasource together with the rows in ``pending``."""
    yield from _compare_schemas(connection, given)
    for measure in given.measures:
        is_large = f"SELECT 1 FROM {row_state.TABLE} HAVING sum(abs({quote(measure.name)})) >= {_EXACT_CENTS_MAX}"
        if measure.type is ColumnType.DOUBLE and connection.execute(is_large).fetchall():
            yield f"the sums of {measure.name} are rounded to 15 digits; for whole numbers, `as long` is exact"
    if state.is_incomplete:
        if any(measure.type is ColumnType.DOUBLE for measure in given.measures):
            yield _ROUNDED
        if _has_negative_count(connection, given, data_set, kept):
            yield _NEGATIVE


def _compare_schemas(connection: duckdb.DuckDBPyConnection, given: Specification) -> Iterator[str]:
    """A row keeps what it has added until its next record, whatever has happened to its column since."""
    topics = connection.execute(
        f"SELECT split_part({row_state.KEY}, '\"', 2), list(DISTINCT {row_state.SCHEMA}), "
        f"bool_or({row_state.SPECIFICATION} <> {fingerprint(given)}) "
        f"FROM {row_state.TABLE} WHERE {TIME} IS NOT NULL AND {row_state.SCHEMA} <> '' GROUP BY 1 ORDER BY 1"
    ).fetchall()
    for topic, texts, has_former_specification in topics:
        schemas = [set(json.loads(each).items()) for each in texts]
        altered = sorted({name for name, _ in set.union(*schemas) - set.intersection(*schemas)})
        if has_former_specification:
            yield f"rows of {topic} were read with a former specification, and count as it says {_UNTIL_SNAPSHOT}"
        elif altered:
            yield (
                f"{topic} has rows from before and after an ALTER TABLE of {', '.join(altered)}. If that has "
                f"converted or added values, the figures differ from the table's {_UNTIL_SNAPSHOT}"
            )


def _has_negative_count(
    connection: duckdb.DuckDBPyConnection, given: Specification, data_set: Writer, segments: Sequence[Segment]
) -> bool:
    stored = data_set.manifest
    counts = [f"sum({quote(each.name)}) < 0" for each in given.measures if each.function is Function.COUNT]
    if not counts:
        return False
    if _NEGATIVE not in stored.report.drift:
        intervals = list_intervals(connection, "pending", given.unit)
        segments = tuple(
            each for each in segments if any(each.start_ms < end and start < each.end_ms for start, end in intervals)
        )
    keys = ", ".join(quote(column.name) for column in stored.columns if column.merge is not Merge.SUM)
    rows = f"FROM pending UNION ALL BY NAME {data_set.select(connection, segments)}"
    return bool(connection.execute(f"SELECT 1 FROM ({rows}) GROUP BY {keys} HAVING {' OR '.join(counts)}").fetchone())
