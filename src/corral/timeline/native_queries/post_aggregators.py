"""Druid's post-aggregators: they compute with the results of aggregators."""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from itertools import combinations
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.language import translate
from corral.timeline.expressions.scope import Value, ValueType
from corral.timeline.expressions.values import as_double, as_long
from corral.timeline.native_queries.aggregators import Aggregate, distinct_count
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from corral.timeline.native_queries.aggregation import Aggregation

_SETS_MAX: Final = 6
_DEPTH_MAX: Final = 100


class _PostAggregator(NamedTuple):
    given: dict[str, Any]
    aggregation: Aggregation
    place: str
    depth: int

    def inner(self, given: dict[str, Any], name: str) -> Value:
        return _translate(given, self.aggregation, f"{self.place}.{name}", self.depth + 1)

    def fields(self) -> list[Value]:
        """The values of ``fields``, at least one."""
        given = Fields.list_of(self.given.get("fields"), dict, f"{self.place}.fields")
        if not given:
            raise SpecificationError(self.place, "fields is missing")
        return [self.inner(each, f"fields[{i}]") for i, each in enumerate(given)]

    def aggregate(self) -> Aggregate:
        """The aggregator that ``field`` or ``fieldName`` names."""
        field = self.given.get("field")
        owner = self.given if field is None else Fields(field, f"{self.place}.field").given
        name = Fields(owner, self.place).text("fieldName")
        if name not in self.aggregation.aggregates:
            raise SpecificationError(self.place, f"{name!r} is not an aggregator of the query")
        return self.aggregation.aggregates[name]


def read_post_aggregator(given: dict[str, Any], aggregation: Aggregation, place: str) -> tuple[str, Value]:
    """The name and the value of a post-aggregator. Raises SpecificationError."""
    return Fields(given, place).text("name"), _translate(given, aggregation, place, 0)


def _translate(given: dict[str, Any], aggregation: Aggregation, place: str, depth: int) -> Value:
    kind = given.get("type")
    function = _FUNCTIONS.get(str(kind))
    if function is None:
        raise SpecificationError(f"{place}.type", f"post-aggregators of type {kind!r} are not supported")
    if depth > _DEPTH_MAX:
        raise SpecificationError(place, "the post-aggregator is nested too deeply")
    return function(_PostAggregator(given, aggregation, place, depth))


def _access(given: _PostAggregator) -> Value:
    name = Fields(given.given, given.place).text("fieldName")
    value = given.aggregation.results.get(name) or given.aggregation.keys.get(name)
    if value is None:
        raise SpecificationError(given.place, f"{name!r} is not an aggregator of the query")
    return value


def _constant(given: _PostAggregator) -> Value:
    value = given.given.get("value")
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise SpecificationError(f"{given.place}.value", f"{value!r} is not a number")
    parameter = given.aggregation.rows.scope.bind(value)
    if isinstance(value, int):
        return Value(f"CAST({parameter} AS BIGINT)", ValueType.LONG)
    return Value(f"CAST({parameter} AS DOUBLE)", ValueType.DOUBLE)


def _arithmetic(given: _PostAggregator) -> Value:
    sign = given.given.get("fn")
    templates = {
        "+": "({0} + {1})",
        "-": "({0} - {1})",
        "*": "({0} * {1})",
        # Druid's division by zero gives zero, and its "quotient" is the ordinary division.
        "/": "(CASE WHEN {0} IS NULL THEN NULL WHEN {1} = 0 THEN 0 ELSE {0} / {1} END)",
        "quotient": "({0} / {1})",
        "pow": "pow({0}, {1})",
    }
    if sign not in templates:
        raise SpecificationError(f"{given.place}.fn", f"{sign!r} is not one of {', '.join(templates)}")
    template = templates[sign]
    return Value(reduce(template.format, map(as_double, given.fields())), ValueType.DOUBLE)


def _extreme(function: str, kind: ValueType) -> Callable[[_PostAggregator], Value]:
    convert = as_long if kind is ValueType.LONG else as_double
    return lambda given: Value(f"{function}({', '.join(map(convert, given.fields()))})", kind)


def _expression(given: _PostAggregator) -> Value:
    return translate(given.given.get("expression"), given.aggregation.result_scope(), f"{given.place}.expression")


def _quantile(field: str) -> Callable[[_PostAggregator], Value]:
    def function(given: _PostAggregator) -> Value:
        value = given.given.get(field)
        given_fractions = value if isinstance(value, list) else [value]
        fractions = [float(each) for each in given_fractions if isinstance(each, (int, float)) and 0 <= each <= 1]
        if not fractions or len(fractions) < len(given_fractions):
            raise SpecificationError(f"{given.place}.{field}", f"{value!r} is not between 0 and 1")
        quantile = given.aggregate().quantile
        if quantile is None:
            raise SpecificationError(given.place, "the field is not a sketch of quantiles")
        numbers = [repr(each) for each in fractions]
        return quantile(f"[{', '.join(numbers)}]" if isinstance(value, list) else numbers[0])

    return function


def _standard_deviation(given: _PostAggregator) -> Value:
    return Value(f"sqrt({as_double(_access(given))})", ValueType.DOUBLE)


def _estimate(given: _PostAggregator) -> Value:
    """The size of a set of distinct values, or of what is left after operations on several sets."""
    field = given.given.get("field")
    if field is None:
        return _distinct(given.aggregate(), given.place)
    field = Fields(field, f"{given.place}.field").given
    if field.get("type") not in ("thetaSketchSetOp", "HLLSketchUnion"):
        return _distinct(given.aggregate(), given.place)
    return _size_of_sets(field, given)


def _set_operation(given: _PostAggregator) -> Value:
    return _size_of_sets(given.given, given)


def _distinct(aggregate: Aggregate, place: str) -> Value:
    if not aggregate.state:
        raise SpecificationError(place, "the field is not a sketch of distinct values")
    return distinct_count(aggregate.state)


def _size_of_sets(operation: dict[str, Any], given: _PostAggregator) -> Value:
    """The number of values in a union, an intersection or a difference.

    States can only be united. So the size of each part of the Venn diagram is computed from the sizes of unions, and
    the parts that belong to the result are added. Errors of the estimates add up, too.
    """
    states: list[str] = []

    def parts_of(each: dict[str, Any], place: str, depth: int) -> Callable[[int], bool]:
        """Whether a part of the diagram, given by the bits of the sets it lies in, belongs to the result."""
        if each.get("type") in ("fieldAccess", "finalizingFieldAccess"):
            aggregate = _PostAggregator(each, given.aggregation, place, depth).aggregate()
            _distinct(aggregate, place)
            if aggregate.state not in states:
                states.append(aggregate.state)
            bit = 1 << states.index(aggregate.state)
            return lambda part: bool(part & bit)
        if depth > _SETS_MAX or each.get("type") not in ("thetaSketchSetOp", "HLLSketchUnion"):
            raise SpecificationError(place, f"post-aggregators of type {each.get('type')!r} are not sets")
        function = str(each.get("func", "UNION")).upper()
        fields = Fields.list_of(each.get("fields"), dict, f"{place}.fields")
        inner = [parts_of(field, f"{place}.fields[{i}]", depth + 1) for i, field in enumerate(fields)]
        if function not in {"UNION", "INTERSECT", "NOT"} or not inner:
            raise SpecificationError(place, f"{function} of {len(inner)} sets is not supported")
        if function == "UNION":
            return lambda part: any(has(part) for has in inner)
        if function == "INTERSECT":
            return lambda part: all(has(part) for has in inner)
        return lambda part: inner[0](part) and not any(has(part) for has in inner[1:])

    belongs = parts_of(operation, given.place, 0)
    if len(states) > _SETS_MAX:
        raise SpecificationError(given.place, f"at most {_SETS_MAX} different sets are supported")
    everything = (1 << len(states)) - 1
    weights: dict[int, int] = {}  # how often the size of each union counts
    for part in range(1, everything + 1):
        if not belongs(part):
            continue
        bits = [bit for bit in range(len(states)) if part >> bit & 1]
        for count in range(len(bits) + 1):
            for chosen in combinations(bits, count):
                # Values that lie only in the chosen sets: all, without the union of the others.
                sign = -1 if (len(bits) - count) % 2 else 1
                others = everything & ~sum(1 << bit for bit in chosen)
                weights[everything] = weights.get(everything, 0) + sign
                weights[others] = weights.get(others, 0) - sign
    terms = [
        f"{weight} * {distinct_count(_union([states[bit] for bit in range(len(states)) if union >> bit & 1])).sql}"
        for union, weight in weights.items()
        if weight and union
    ]
    return Value(f"greatest({' + '.join(terms) or '0'}, 0.0)", ValueType.DOUBLE)


def _union(states: list[str]) -> str:
    return reduce("combine({}, {})".format, states)


LONG, DOUBLE = ValueType.LONG, ValueType.DOUBLE

_FUNCTIONS: Final[dict[str, Callable[[_PostAggregator], Value]]] = {
    "fieldAccess": _access,
    "finalizingFieldAccess": _access,
    "constant": _constant,
    "arithmetic": _arithmetic,
    "expression": _expression,
    "doubleGreatest": _extreme("greatest", DOUBLE),
    "doubleLeast": _extreme("least", DOUBLE),
    "longGreatest": _extreme("greatest", LONG),
    "longLeast": _extreme("least", LONG),
    "hyperUniqueCardinality": _estimate,
    "thetaSketchEstimate": _estimate,
    "thetaSketchSetOp": _set_operation,
    "HLLSketchEstimate": _estimate,
    "HLLSketchUnion": _set_operation,
    "quantilesDoublesSketchToQuantile": _quantile("fraction"),
    "quantilesDoublesSketchToQuantiles": _quantile("fractions"),
    "KllDoublesSketchToQuantile": _quantile("fraction"),
    "KllDoublesSketchToQuantiles": _quantile("fractions"),
    "quantile": _quantile("probability"),
    "quantiles": _quantile("probabilities"),
    "stddev": _standard_deviation,
}
