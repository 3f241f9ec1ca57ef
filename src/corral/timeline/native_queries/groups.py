"""What the queries that group rows have in common."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from corral.timeline.columns import TIME
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.extraction import extract
from corral.timeline.expressions.granularity import Granularity, parse_granularity
from corral.timeline.expressions.multi_value import each_of, is_multi_value, to_list
from corral.timeline.expressions.periods import format_instant
from corral.timeline.expressions.scope import Literals, Scope, Value, ValueType
from corral.timeline.expressions.texts import ORDERINGS, order_key
from corral.timeline.expressions.values import SKETCHES, as_string, as_time, cast, plain
from corral.timeline.native_queries.aggregation import Aggregation, cell
from corral.timeline.native_queries.aggregators import read_aggregator
from corral.timeline.native_queries.post_aggregators import read_post_aggregator
from corral.timeline.native_queries.source import Rows
from corral.timeline.sketch_steps import find_refusal
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.database import Database

Run = Callable[[str, list[object], tuple[int, int]], Iterator[tuple[Any, ...]]]
"""Runs a statement with its parameters over the rows of an interval."""

BUCKET: Final = "\0time"
"""The key for the bucket of time: not a name that a dimension can have."""
NUMBERS: Final = {ValueType.LONG, ValueType.DOUBLE}


class Groups:
    """What the three queries have in common."""

    def __init__(self, database: Database, query: dict[str, Any], parameters: list[object], place: str = "") -> None:
        self.query = query
        self.place = place
        self._database = database
        self.rows = Rows(database, query, parameters, place)
        self.aggregation = Aggregation(self.rows)
        self.granularity: Granularity = parse_granularity(query.get("granularity", "all"), f"{place}granularity")
        if self.granularity.period is not None:
            time = as_time(self.rows.scope.find(TIME))
            bucket = self.granularity.floor(time, self.rows.scope)
            self.aggregation.add_key(BUCKET, Value(bucket, ValueType.TIME))

    @property
    def has_buckets(self) -> bool:
        """Whether the first column of the statement is a time."""
        return self.granularity.period is not None

    def read_results(self) -> None:
        """Aggregators, then post-aggregators. Keys must be known before."""
        aggregation = self.aggregation
        for i, given in enumerate(Fields.list_of(self.query.get("aggregations"), dict, f"{self.place}aggregations")):
            name, aggregate = read_aggregator(given, aggregation, f"{self.place}aggregations[{i}]")
            aggregation.aggregates[name] = aggregate
            aggregation.results[name] = aggregate.value
        for i, given in enumerate(
            Fields.list_of(self.query.get("postAggregations"), dict, f"{self.place}postAggregations")
        ):
            name, value = read_post_aggregator(given, aggregation, f"{self.place}postAggregations[{i}]")
            aggregation.results[name] = value
        if any(column.type in SKETCHES and aggregation.reads(column) for column in self.rows.source.columns.values()):
            bucket = self.granularity.floor(TIME, Literals({}))
            for name in self.rows.source.names:
                manifest = self._database.manifest(name)
                refusal = find_refusal(manifest, TIME, [bucket], self.rows.interval, self._database.evaluate)
                if refusal is not None:
                    raise SpecificationError(f"{self.place}granularity", refusal)

    def time(self, milliseconds: int | None) -> str:
        """The timestamp of a bucket; without buckets, of the beginning of the query's interval."""
        if milliseconds is None:
            milliseconds = self.rows.intervals[0].start_ms if self.rows.intervals else 0
        return format_instant(milliseconds, self.granularity.zone)


def result_of(names: list[str], values: tuple[Any, ...]) -> dict[str, Any]:
    return dict(zip(names, map(cell, values), strict=False))


def order_of(value: Value, ordering: str, place: str) -> str:
    if ordering not in ORDERINGS:
        raise SpecificationError(place, f"{ordering!r} is not one of the orders {', '.join(ORDERINGS)}")
    return value.sql if value.type in NUMBERS else order_key(as_string(value), ordering)


def add_dimension(groups: Groups, given: object, place: str) -> str:
    """Group by a dimension, and return the name that the answer gives it."""
    scope = groups.rows.scope
    if not isinstance(given, dict):
        given = {"dimension": given}
    wrappers = []
    inner = given
    while "delegate" in inner:
        wrappers.append(inner)
        delegate = inner["delegate"]
        inner = {"dimension": delegate} if isinstance(delegate, str) else Fields(delegate, f"{place}.delegate").given
    source = Fields(inner, place).text("dimension")
    value = scope.find(source)
    if inner.get("extractionFn") is not None:
        value = extract(value, inner["extractionFn"], scope, f"{place}.extractionFn")
    if inner.get("type") == "lookup":
        value = extract(value, inner, scope, place)
    # Without an outputType Druid makes text of numbers.
    output = str(inner.get("outputType") or "STRING").upper()
    target = {"LONG": ValueType.LONG, "FLOAT": ValueType.DOUBLE, "DOUBLE": ValueType.DOUBLE}.get(output)
    value = cast(plain(value), target or ValueType.STRING)
    for wrapper in wrappers:
        value = _only_some(value, wrapper, scope, place)
    name = str(inner.get("outputName") or source)
    groups.aggregation.add_key(name, value)
    return name


def _only_some(value: Value, given: dict[str, Any], scope: Scope, place: str) -> Value:
    """Other values than the wanted ones become null, or leave a multi-value string."""
    kind = given.get("type")
    text = as_string(value)
    if kind == "listFiltered":
        wanted = [str(each) for each in Fields.list_of(given.get("values"), object, f"{place}.values")]
        condition = f"list_contains(CAST({scope.bind(wanted)} AS VARCHAR[]), {text})"
        if not Fields(given).flag("isWhitelist", default=True):
            condition = f"NOT {condition}"
    elif kind == "regexFiltered":
        condition = f"regexp_matches({text}, {scope.bind(Fields(given, place).text('pattern'))})"
    elif kind == "prefixFiltered":
        condition = f"starts_with({text}, {scope.bind(Fields(given, place).text('prefix'))})"
    else:
        raise SpecificationError(f"{place}.type", f"dimensions of type {kind!r} are not supported")
    kept = f"(CASE WHEN {condition} THEN {value.sql} END)"
    if is_multi_value(kept):
        return Value(each_of(f"list_filter({to_list(kept)}, lambda kept: kept IS NOT NULL)"), value.type)
    return Value(kept, value.type)
