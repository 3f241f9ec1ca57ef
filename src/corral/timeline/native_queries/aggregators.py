"""Druid's aggregators."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.timeline.columns import TIME
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.filters import translate_filter
from corral.timeline.expressions.language import translate_typed
from corral.timeline.expressions.scope import Value, ValueType
from corral.timeline.expressions.values import as_double, as_long, as_string, as_time
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.native_queries.aggregation import Aggregation

_DISTINCT_STATE: Final = "to_aggregate_state({0}, 'approx_count_distinct', ['VARCHAR'])"
_QUANTILE_STATE: Final = "to_aggregate_state({0}, 'approx_quantile', ['DOUBLE', '{1}'], [NULL, {2}])"


class Aggregate(NamedTuple):
    """What an aggregator gives for each group."""

    value: Value
    state: str = ""
    """For distinct counts, the name of the state: states of several aggregators can be combined."""
    quantile: Callable[[str], Value] | None = None
    """For quantiles, the value at a fraction, or at a list of them, given as SQL."""


class _Aggregator(NamedTuple):
    given: dict[str, Any]
    aggregation: Aggregation
    condition: str
    """Which rows count, as SQL after the function."""
    place: str

    def read(self, name: str = "fieldName") -> Value:
        """The column, or the expression, that is aggregated."""
        scope = self.aggregation.rows.scope
        if self.given.get("expression") is not None:
            return translate_typed(self.given["expression"], scope, f"{self.place}.expression")
        return scope.find(Fields(self.given, self.place).text(name))

    def input(self, sql: str) -> str:
        return self.aggregation.add_input(sql)

    def add(self, function: str, kind: ValueType) -> Aggregate:
        """An aggregate function of DuckDB."""
        return Aggregate(Value(self.aggregation.add_aggregate(f"{function}{self.condition}"), kind))


def read_aggregator(given: dict[str, Any], aggregation: Aggregation, place: str) -> tuple[str, Aggregate]:
    """Add an aggregator to a statement, and return its name. Raises SpecificationError."""
    conditions = []
    inner = given
    while inner.get("type") == "filtered":
        conditions.append(translate_filter(inner.get("filter"), aggregation.rows.scope, f"{place}.filter"))
        inner = Fields(inner.get("aggregator"), f"{place}.aggregator").given
    name = inner.get("name") or given.get("name")
    if not isinstance(name, str):
        raise SpecificationError(place, "name is missing")
    kind = inner.get("type")
    translate = _AGGREGATORS.get(str(kind))
    if translate is None:
        raise SpecificationError(f"{place}.type", f"aggregators of type {kind!r} are not supported")
    condition = f" FILTER (WHERE {aggregation.add_input(' AND '.join(conditions))})" if conditions else ""
    return name, translate(_Aggregator(inner, aggregation, condition, place))


def _count(given: _Aggregator) -> Aggregate:
    return given.add("count(*)", ValueType.LONG)


def _number(function: str, kind: ValueType) -> Callable[[_Aggregator], Aggregate]:
    convert, cast = (as_long, "BIGINT") if kind is ValueType.LONG else (as_double, "DOUBLE")

    def translate(given: _Aggregator) -> Aggregate:
        aggregate = given.add(f"{function}({given.input(convert(given.read()))})", kind)
        # DuckDB adds BIGINTs up to a HUGEINT.
        return Aggregate(Value(f"CAST({aggregate.value.sql} AS {cast})", kind))

    return translate


def _mean(given: _Aggregator) -> Aggregate:
    """Unlike sums, it is 0 if there is nothing."""
    mean = given.add(f"avg({given.input(as_double(given.read()))})", ValueType.DOUBLE).value
    return Aggregate(Value(f"coalesce({mean.sql}, 0.0)", ValueType.DOUBLE))


def _by_time(function: str, kind: ValueType) -> Callable[[_Aggregator], Aggregate]:
    convert = {ValueType.LONG: as_long, ValueType.DOUBLE: as_double, ValueType.STRING: as_string}[kind]

    def translate(given: _Aggregator) -> Aggregate:
        rows = given.aggregation.rows
        value = given.input(convert(given.read()))
        time = rows.source.moments.get(str(given.given.get("fieldName")))
        if time is not None and given.given.get("timeColumn") is None:
            return given.add(f"{function}({value}, {given.input(time)})", kind)
        # The first row counts, also if it has null.
        time = as_time(rows.scope.find(str(given.given.get("timeColumn") or TIME)))
        return given.add(f"{function}_null({value}, {given.input(time)})", kind)

    return translate


def _any(kind: ValueType) -> Callable[[_Aggregator], Aggregate]:
    convert = {ValueType.LONG: as_long, ValueType.DOUBLE: as_double, ValueType.STRING: as_string}[kind]
    return lambda given: given.add(f"any_value({given.input(convert(given.read()))})", kind)


def _distinct(given: _Aggregator) -> Aggregate:
    return _distinct_of([given.read()], given)


def _cardinality(given: _Aggregator) -> Aggregate:
    names = Fields.list_of(given.given.get("fields") or given.given.get("fieldNames"), object, f"{given.place}.fields")
    scope = given.aggregation.rows.scope
    values = [scope.find(str(each.get("dimension") if isinstance(each, dict) else each)) for each in names]
    if not values:
        raise SpecificationError(given.place, "fields is missing")
    if Fields(given.given).flag("byRow") and len(values) > 1:
        together = ", ".join(as_string(value) for value in values)
        values = [Value(f"CAST([{together}] AS VARCHAR)", ValueType.STRING)]
    return _distinct_of(values, given)


def _distinct_of(values: list[Value], given: _Aggregator) -> Aggregate:
    """The number of distinct values in some columns together."""
    states = []
    for value in values:
        if value.type is ValueType.DISTINCT:
            function = f"combine_aggr({_DISTINCT_STATE.format(given.input(value.sql))}){given.condition}"
        else:
            function = f"approx_count_distinct({given.input(as_string(value))}){given.condition} EXPORT_STATE"
        states.append(given.aggregation.add_aggregate(function))
    state = states[0]
    for other in states[1:]:
        state = f"combine({state}, {other})"
    is_whole = Fields(given.given).flag("round")
    return Aggregate(distinct_count(state, ValueType.LONG if is_whole else ValueType.DOUBLE), state=state)


def distinct_count(state: str, kind: ValueType = ValueType.DOUBLE) -> Value:
    """The estimate of a state."""
    return Value(f"CAST(finalize({state}) AS {'BIGINT' if kind is ValueType.LONG else 'DOUBLE'})", kind)


def _quantiles(given: _Aggregator) -> Aggregate:
    """As in Druid, the sketch itself becomes the number of its values."""
    value = given.read()
    is_state = value.type is ValueType.QUANTILES
    source = given.input(value.sql if is_state else as_double(value))

    def quantile(fraction: str) -> Value:
        is_list = fraction.startswith("[")
        kind = ValueType.DOUBLES if is_list else ValueType.DOUBLE
        if not is_state:
            return given.add(f"approx_quantile({source}, {fraction})", kind).value
        state = _QUANTILE_STATE.format(source, "FLOAT[]" if is_list else "FLOAT", fraction)
        combined = given.aggregation.add_aggregate(f"combine_aggr({state}){given.condition}")
        return Value(f"finalize({combined})", kind)

    function = f"sum({source}.count)" if is_state else f"count({source})"
    count = given.aggregation.add_aggregate(f"{function}{given.condition}")
    return Aggregate(Value(f"CAST(coalesce({count}, 0) AS BIGINT)", ValueType.LONG), quantile=quantile)


def _variance(given: _Aggregator) -> Aggregate:
    function = "var_pop" if str(given.given.get("estimator")).lower() == "population" else "var_samp"
    return given.add(f"{function}({given.input(as_double(given.read()))})", ValueType.DOUBLE)


def _grouping(given: _Aggregator) -> Aggregate:
    names = Fields.list_of(given.given.get("groupings"), str, f"{given.place}.groupings")
    unknown = [name for name in names if name not in given.aggregation.keys]
    if unknown or not names:
        raise SpecificationError(f"{given.place}.groupings", f"{unknown} are not dimensions of the query")
    keys = ", ".join(given.aggregation.keys[name].sql for name in names)
    return given.add(f"CAST(grouping({keys}) AS BIGINT)", ValueType.LONG)


LONG, DOUBLE, STRING = ValueType.LONG, ValueType.DOUBLE, ValueType.STRING

_AGGREGATORS: Final[dict[str, Callable[[_Aggregator], Aggregate]]] = {
    "count": _count,
    "longSum": _number("sum", LONG),
    "longMin": _number("min", LONG),
    "longMax": _number("max", LONG),
    "doubleSum": _number("sum", DOUBLE),
    "doubleMin": _number("min", DOUBLE),
    "doubleMax": _number("max", DOUBLE),
    "doubleMean": _mean,
    "floatSum": _number("sum", DOUBLE),
    "floatMin": _number("min", DOUBLE),
    "floatMax": _number("max", DOUBLE),
    "min": _number("min", DOUBLE),  # names from before Druid 0.9, which pydruid can still send
    "max": _number("max", DOUBLE),
    "longFirst": _by_time("arg_min", LONG),
    "longLast": _by_time("arg_max", LONG),
    "doubleFirst": _by_time("arg_min", DOUBLE),
    "doubleLast": _by_time("arg_max", DOUBLE),
    "floatFirst": _by_time("arg_min", DOUBLE),
    "floatLast": _by_time("arg_max", DOUBLE),
    "stringFirst": _by_time("arg_min", STRING),
    "stringLast": _by_time("arg_max", STRING),
    "longAny": _any(LONG),
    "doubleAny": _any(DOUBLE),
    "floatAny": _any(DOUBLE),
    "stringAny": _any(STRING),
    "hyperUnique": _distinct,
    "thetaSketch": _distinct,
    "HLLSketchBuild": _distinct,
    "HLLSketchMerge": _distinct,
    "cardinality": _cardinality,
    "quantilesDoublesSketch": _quantiles,
    "quantilesDoublesSketchMerge": _quantiles,
    "KllDoublesSketch": _quantiles,
    "KllDoublesSketchMerge": _quantiles,
    "variance": _variance,
    "grouping": _grouping,
}
