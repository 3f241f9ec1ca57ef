"""The query ``topN``: the values of one dimension with the largest results."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.periods import format_instant
from corral.timeline.expressions.scope import Value, ValueType
from corral.timeline.native_queries.buckets import with_empty_buckets
from corral.timeline.native_queries.groups import BUCKET, Groups, Run, add_dimension, order_of, result_of
from corral.timeline.native_queries.timeseries import has_rows
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.database import Database


def top(database: Database, query: dict[str, Any], run: Run) -> Iterator[object]:
    """The values of one dimension with the largest results, for each bucket of time."""
    parameters: list[object] = []
    groups = Groups(database, query, parameters)
    if query.get("dimension") is None:
        raise SpecificationError("dimension", "this is missing")
    name = add_dimension(groups, query["dimension"], "dimension")
    groups.read_results()
    threshold = Fields(query).count("threshold", None)
    if threshold is None:
        raise SpecificationError("threshold", "this is missing")
    order, condition = _metric_order(groups, query.get("metric"), name, "metric")
    statement = groups.aggregation.statement(groups.rows.condition())
    buckets = "PARTITION BY c0 " if groups.has_buckets else ""
    time = "c0, " if groups.has_buckets else ""
    numbered = f"SELECT *, row_number() OVER ({buckets}ORDER BY {order}) AS place"
    ranked = f"{numbered} FROM ({statement}) AS answer WHERE {condition}"
    statement = f"SELECT * EXCLUDE (place) FROM ({ranked}) AS ranked WHERE place <= {threshold} ORDER BY {time}place"
    names = [key for key in groups.aggregation.keys if key != BUCKET] + list(groups.aggregation.results)
    found = run(statement, parameters, groups.rows.interval)
    if not groups.has_buckets:
        results = [result_of(names, values) for values in found]
        if results or has_rows(database, {**query, "filter": None}, run):
            yield {"timestamp": groups.time(None), "result": results}
        return
    ranked_rows = itertools.groupby(found, lambda values: values[0])
    answer = ((bucket, [result_of(names, values[1:]) for values in members]) for bucket, members in ranked_rows)
    for bucket, results in with_empty_buckets(answer, groups, run, database, list):
        # Unlike the others, this query has all times in UTC.
        yield {"timestamp": format_instant(bucket), "result": results}


def _metric_order(
    groups: Groups, metric: object, dimension: str, place: str, *, inverted: bool = False
) -> tuple[str, str]:
    """What a topN sorts by, the first first, and which values take part."""
    column = groups.aggregation.column
    key = column(dimension)
    assert key is not None
    if isinstance(metric, dict):
        kind = metric.get("type", "numeric")
        if kind == "inverted":
            return _metric_order(groups, metric.get("metric"), dimension, f"{place}.metric", inverted=not inverted)
        if kind in {"dimension", "lexicographic", "alphaNumeric"}:
            ordering = metric.get("ordering") or ("alphanumeric" if kind == "alphaNumeric" else "lexicographic")
            order = order_of(key, str(ordering).lower(), place)
            previous = metric.get("previousStop")
            condition = "TRUE"
            if previous is not None:
                text = f"CAST({groups.rows.scope.bind(str(previous))} AS VARCHAR)"
                stop = order_of(Value(text, ValueType.STRING), str(ordering).lower(), place)
                condition = f"{order} {'<' if inverted else '>'} {stop}"
            return f"{order} {'DESC' if inverted else 'ASC'} NULLS FIRST", condition
        metric = metric.get("metric")
    value = column(metric) if isinstance(metric, str) else None
    if value is None:
        raise SpecificationError(place, f"{metric!r} is not an aggregator or post-aggregator of the query")
    return f"{value.sql} {'ASC' if inverted else 'DESC'} NULLS LAST, {key.sql} ASC NULLS FIRST", "TRUE"
