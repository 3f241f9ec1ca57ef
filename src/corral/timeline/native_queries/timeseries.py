"""The query ``timeseries``: aggregates over time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from corral.timeline.expressions.granularity import parse_granularity
from corral.timeline.native_queries.buckets import with_empty_buckets
from corral.timeline.native_queries.groups import Groups, Run, result_of
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.database import Database


def timeseries(database: Database, query: dict[str, Any], run: Run) -> Iterator[object]:
    """A row for each bucket of time, also for those without data between others that have some."""
    parameters: list[object] = []
    groups = Groups(database, query, parameters)
    groups.read_results()
    names = list(groups.aggregation.results)
    context = Fields(query.get("context") or {}, "context").given
    is_descending = Fields(query).flag("descending")
    limit = Fields(query).count("limit", None)
    statement = groups.aggregation.statement(groups.rows.condition())
    interval = groups.rows.interval
    if not groups.has_buckets:
        # DuckDB gives one row also if there was nothing to aggregate.
        skips = Fields(context).flag("skipEmptyBuckets") and not has_rows(database, query, run)
        for values in () if skips else run(statement, parameters, interval):
            yield {"timestamp": groups.time(None), "result": result_of(names, values)}
        return
    statement += f" ORDER BY c0{' DESC' if is_descending else ''}"
    found = run(statement, parameters, interval)
    answer: Iterator[tuple[int, dict[str, Any]]] = ((values[0], result_of(names, values[1:])) for values in found)
    if not Fields(context).flag("skipEmptyBuckets") and groups.granularity.period != parse_granularity("none").period:
        answer = with_empty_buckets(
            answer, groups, run, database, lambda: without_rows(database, query, run), is_descending=is_descending
        )
    for i, (bucket, result) in enumerate(answer):
        if i == limit:
            break
        yield {"timestamp": groups.time(bucket), "result": result}
    if Fields(context).flag("grandTotal"):
        total = timeseries(database, {**query, "granularity": "all", "context": {}}, run)
        yield from ({"timestamp": None, "result": each["result"]} for each in total if isinstance(each, dict))


def has_rows(database: Database, query: dict[str, Any], run: Run) -> bool:
    counted = {**query, "aggregations": [{"type": "count", "name": "n"}], "postAggregations": [], "context": {}}
    return any(isinstance(each, dict) and each["result"]["n"] for each in timeseries(database, counted, run))


def without_rows(database: Database, query: dict[str, Any], run: Run) -> dict[str, Any]:
    """What aggregators give for an empty bucket."""
    nothing = {**query, "granularity": "all", "filter": {"type": "false"}, "context": {}}
    [empty] = timeseries(database, nothing, run)
    assert isinstance(empty, dict)
    result: dict[str, Any] = empty["result"]
    return result
