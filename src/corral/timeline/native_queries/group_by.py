"""The query ``groupBy``: aggregates for each combination of values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from corral.timeline.columns import TIME
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.extraction import extract
from corral.timeline.expressions.filters import equals, translate_filter
from corral.timeline.expressions.scope import Scope, Value, ValueType
from corral.timeline.expressions.values import as_double
from corral.timeline.native_queries.groups import BUCKET, NUMBERS, Groups, Run, add_dimension, order_of, result_of
from corral.timeline.native_queries.source import Source
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.database import Database


def group_by(database: Database, query: dict[str, Any], run: Run) -> Iterator[object]:
    """A row for each combination of values: an object, or a list if the context has ``resultAsArray``."""
    parameters: list[object] = []
    is_list = Fields(query.get("context") or {}, "context").flag("resultAsArray")
    groups, statement = _grouped(database, query, parameters, "")
    names = [key for key in groups.aggregation.keys if key != BUCKET] + list(groups.aggregation.results)
    for values in run(statement, parameters, groups.rows.interval):
        bucket = None
        if groups.has_buckets:
            bucket, values = values[0], values[1:]
        event = result_of(names, values)
        if is_list:
            yield [*([bucket] if groups.has_buckets else []), *event.values()]
        else:
            yield {"version": "v1", "timestamp": groups.time(bucket), "event": event}


def _grouped(database: Database, query: dict[str, Any], parameters: list[object], place: str) -> tuple[Groups, str]:
    groups = Groups(database, query, parameters, place)
    for i, given in enumerate(Fields.list_of(query.get("dimensions"), object, f"{place}dimensions")):
        add_dimension(groups, given, f"{place}dimensions[{i}]")
    groups.read_results()
    keys = list(groups.aggregation.keys)
    grouping = None
    if query.get("subtotalsSpec") is not None:
        grouping = []
        for i, each in enumerate(Fields.list_of(query["subtotalsSpec"], object, f"{place}subtotalsSpec")):
            names = Fields.list_of(each, str, f"{place}subtotalsSpec[{i}]")
            unknown = [name for name in names if name not in keys]
            if unknown:
                raise SpecificationError(
                    f"{place}subtotalsSpec[{i}]", f"{unknown[0]!r} is not a dimension of the query"
                )
            grouping.append(([BUCKET] if groups.has_buckets else []) + names)
    statement = groups.aggregation.statement(groups.rows.condition(), grouping)
    scope = groups.aggregation.answer_scope()
    statement = f"SELECT * FROM ({statement}) AS answer"
    if query.get("having") is not None:
        statement += f" WHERE {_having(query['having'], scope, f'{place}having')}"
    first = [] if grouping is None or not keys else ["place"]
    return groups, statement + _limit(groups, query.get("limitSpec"), first, f"{place}limitSpec")


def _having(given: object, scope: Scope, place: str) -> str:
    """The condition for the rows of the answer."""
    having = Fields(given, place).given
    kind = having.get("type")
    if kind in {"and", "or"}:
        specs = Fields.list_of(having.get("havingSpecs"), object, f"{place}.havingSpecs")
        parts = [_having(each, scope, f"{place}.havingSpecs[{i}]") for i, each in enumerate(specs)]
        return f"({f' {kind.upper()} '.join(parts)})" if parts else str(kind == "and").upper()
    if kind == "not":
        return f"(NOT coalesce({_having(having.get('havingSpec'), scope, f'{place}.havingSpec')}, FALSE))"
    if kind in {"always", "never"}:
        return "TRUE" if kind == "always" else "FALSE"
    if kind == "filter":
        return translate_filter(having.get("filter"), scope, f"{place}.filter")
    if kind == "dimSelector":
        value = scope.find(Fields(having, place).text("dimension"))
        if having.get("extractionFn") is not None:
            value = extract(value, having["extractionFn"], scope, f"{place}.extractionFn")
        return equals(value, having.get("value"), scope)
    signs = {"equalTo": "=", "greaterThan": ">", "lessThan": "<"}
    if kind not in signs:
        raise SpecificationError(f"{place}.type", f"conditions of type {kind!r} are not supported")
    number = having.get("value")
    if isinstance(number, str):
        try:
            number = float(number)
        except ValueError:
            number = None
    if isinstance(number, bool) or not isinstance(number, (int, float)):
        raise SpecificationError(f"{place}.value", f"{having.get('value')!r} is not a number")
    value = scope.find(Fields(having, place).text("aggregation"))
    tested = value.sql if value.type in NUMBERS else as_double(value)
    return f"({tested} {signs[str(kind)]} {scope.bind(number)})"


def _limit(groups: Groups, given: object, first: list[str], place: str) -> str:
    """The order and the limit: by time, then by the given columns, then by all dimensions.

    ``first`` comes before all that if no columns are given.
    """
    spec = Fields(given or {}, place).given
    if spec.get("type", "default") not in ("default", "noop"):
        raise SpecificationError(f"{place}.type", f"{spec['type']!r} is not supported")
    orders = []
    for i, each in enumerate(Fields.list_of(spec.get("columns"), object, f"{place}.columns")):
        order = each if isinstance(each, dict) else {"dimension": each}
        column = groups.aggregation.column(Fields(order, f"{place}.columns[{i}]").text("dimension"))
        if column is None:
            raise SpecificationError(f"{place}.columns[{i}]", f"{order['dimension']!r} is not a column of the answer")
        ordering = order.get("dimensionOrder") or "lexicographic"
        ordering = ordering.get("type") if isinstance(ordering, dict) else ordering
        is_descending = str(order.get("direction", "ascending")).lower().startswith("desc")
        direction = "DESC NULLS LAST" if is_descending else "ASC NULLS FIRST"
        orders.append(f"{order_of(column, str(ordering).lower(), f'{place}.columns[{i}]')} {direction}")
    start = int(groups.has_buckets)
    orders += [f"c{i} ASC NULLS FIRST" for i in range(start, len(groups.aggregation.keys))]
    time = ["c0"] if groups.has_buckets else []
    context = Fields(groups.query.get("context") or {}, "context").given
    first = [] if spec.get("columns") else first
    orders = first + (orders + time if Fields(context).flag("sortByDimsFirst") else time + orders)
    text = f" ORDER BY {', '.join(orders)}" if orders else ""
    limit = Fields(spec, place).count("limit", None)
    offset = Fields(spec, place).count("offset", 0)
    return text + (f" LIMIT {limit}" if limit is not None else "") + (f" OFFSET {offset}" if offset else "")


def read_answer(database: Database, query: dict[str, Any], parameters: list[object], place: str) -> Source:
    """The answer to a groupBy as the rows of another query."""
    if query.get("queryType") != "groupBy":
        raise SpecificationError(f"{place}queryType", f"{query.get('queryType')!r} is not supported here, only groupBy")
    groups, statement = _grouped(database, query, parameters, place)
    columns = {}
    for name in [*groups.aggregation.keys, *groups.aggregation.results]:
        column = groups.aggregation.column(name)
        assert column is not None
        columns[name] = column
    bucket = columns.pop(BUCKET, None)
    start = groups.rows.intervals[0].start_ms if groups.rows.intervals else 0
    time = f"make_timestamp({bucket.sql if bucket else start} * 1000)"
    return Source(
        f"({statement}) AS inner_answer",
        (),
        {TIME: Value(time, ValueType.TIME), **columns},
        (),
        {},
        groups.rows.interval,
    )
