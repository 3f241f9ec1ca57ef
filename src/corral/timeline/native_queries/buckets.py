"""Buckets of time without rows."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, TypeVar

from corral.timeline.columns import TIME
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.granularity import Granularity
from corral.timeline.expressions.periods import format_instant
from corral.timeline.expressions.values import as_time
from corral.timeline.native_queries.groups import Groups, Run
from corral.timeline.native_queries.source import Rows

if TYPE_CHECKING:
    from corral.timeline.database import Database

T = TypeVar("T")

_EMPTY_MAX: Final = 10_000_000
"""One row with a wrong time, such as 1970, could make an answer of gigabytes."""


def with_empty_buckets(
    found: Iterator[tuple[int, T]],
    groups: Groups,
    run: Run,
    database: Database,
    make_empty: Callable[[], T],
    *,
    is_descending: bool = False,
) -> Iterator[tuple[int, T]]:
    """Add a result for each bucket in which there are rows before and after, whatever the filter says about them."""
    empty: T | None = None
    if groups.query.get("filter") is None and len(groups.rows.intervals) == 1:
        expected, found = _between(found, groups.granularity, is_descending)
    else:
        expected = _buckets(groups, run, database)
        if is_descending:
            expected = reversed(list(expected))
    present = next(found, None)
    for bucket in expected:
        if present is not None and present[0] == bucket:
            yield present
            present = next(found, None)
            continue
        if empty is None:
            empty = make_empty()
        yield bucket, empty


def _between(
    found: Iterator[tuple[int, T]], granularity: Granularity, is_descending: bool
) -> tuple[Iterator[int], Iterator[tuple[int, T]]]:
    """All buckets from the first to the last one that was found, and what was found."""
    known, found = itertools.tee(found)

    def fill() -> Iterator[int]:
        last: int | None = None
        for bucket, _ in known:
            if last is not None:
                low, high = sorted((last, bucket))
                missing = _steps(granularity.next(low), high, granularity)
                yield from reversed(list(missing)) if is_descending else missing
            yield bucket
            last = bucket

    return fill(), found


def _steps(begin: int, end: int, granularity: Granularity) -> Iterator[int]:
    """The beginnings of buckets, without ``end``."""
    if begin < end and (end - begin) / (granularity.next(begin) - begin) > _EMPTY_MAX:
        problem = f"there are too many buckets between {format_instant(begin)} and {format_instant(end)}"
        raise SpecificationError("granularity", f"{problem}; skipEmptyBuckets in the context leaves out empty ones")
    while begin < end:
        yield begin
        begin = granularity.next(begin)


def _buckets(groups: Groups, run: Run, database: Database) -> Iterator[int]:
    """All buckets between the first and the last row of each interval."""
    last = None
    for interval in groups.rows.intervals:
        parameters: list[object] = []
        rows = Rows(database, {**groups.query, "intervals": str(interval), "filter": None}, parameters)
        time = as_time(rows.scope.find(TIME))
        first, end = (groups.granularity.floor(f"{each}(time)", rows.scope) for each in ("min", "max"))
        inner = f"SELECT {time} AS time FROM {rows.source.sql} WHERE {rows.condition()}"
        statement = f"SELECT epoch_ms({first}), epoch_ms({end}) FROM ({inner}) AS rows"
        for begin, finish in run(statement, parameters, rows.interval):
            for bucket in _steps(begin, finish + 1, groups.granularity) if begin is not None else ():
                if last is None or bucket > last:
                    yield bucket
                    last = bucket
