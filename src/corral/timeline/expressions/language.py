"""Expressions of Druid's language as expressions of DuckDB.

The type of everything is known before a statement runs, so text and numbers meet as in Druid: ``+`` joins two texts,
and adds numbers otherwise.
"""

from __future__ import annotations

from typing import Final

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions import syntax
from corral.timeline.expressions.functions import FUNCTIONS
from corral.timeline.expressions.scope import MISSING, Scope, Value, ValueType
from corral.timeline.expressions.values import as_condition, plain

_LENGTH_MAX: Final = 1_000_000
"""Some functions need an argument twice, so nested ones could fill the memory."""
_ARRAYS: Final = {
    "STRING": (ValueType.STRINGS, "VARCHAR[]"),
    "LONG": (ValueType.LONGS, "BIGINT[]"),
    "DOUBLE": (ValueType.DOUBLES, "DOUBLE[]"),
}


class Arguments:
    """The arguments of a function. Each is translated when it is asked for."""

    def __init__(self, function: str, nodes: tuple[syntax.Node, ...], scope: Scope, place: str) -> None:
        self.function = function
        self.scope = scope
        self.place = place
        self._nodes = nodes
        self._translated: dict[int, Value] = {}

    def __len__(self) -> int:
        return len(self._nodes)

    def __getitem__(self, index: int) -> Value:
        # Once only: each parameter of a statement must be used.
        if index not in self._translated:
            self._translated[index] = translate_node(self._nodes[index], self.scope, self.place)
        return self._translated[index]

    def all(self) -> list[Value]:
        """All of them, translated."""
        return [self[index] for index in range(len(self))]

    def constant(self, index: int, default: object = None) -> object:
        """A literal. Raises SpecificationError if the argument is something else."""
        if index >= len(self._nodes):
            return default
        node = self._nodes[index]
        if not isinstance(node, syntax.Constant):
            raise self.error(f"argument {index + 1} must be a literal")
        return default if node.value is None else node.value

    def error(self, problem: str) -> SpecificationError:
        """What to raise if an argument is wrong."""
        return SpecificationError(self.place, f"{self.function}: {problem}")


def translate(text: object, scope: Scope, place: str = "expression") -> Value:
    """An expression as a column: times and truth values are numbers, as Druid's clients expect them."""
    return plain(translate_typed(text, scope, place))


def translate_typed(text: object, scope: Scope, place: str = "expression") -> Value:
    """An expression whose value is used in another one."""
    try:
        return translate_node(syntax.parse(text, place), scope, place)
    except RecursionError:
        raise SpecificationError(place, "the expression has too many levels") from None


def translate_condition(text: object, scope: Scope, place: str = "expression") -> str:
    """An expression as a condition."""
    return as_condition(translate_typed(text, scope, place))


def translate_node(node: syntax.Node, scope: Scope, place: str) -> Value:
    if isinstance(node, syntax.Name):
        return scope.find(node.name)
    if isinstance(node, syntax.Constant):
        return _constant(node, scope)
    found = FUNCTIONS.get(node.function.lower())
    if found is None:
        raise SpecificationError(place, f"the function {node.function} is not supported")
    function, fewest, most = found
    count = len(node.arguments)
    if not fewest <= count <= most:
        expected = str(fewest) if fewest == most else f"{fewest} or more" if most > count else f"{fewest} to {most}"
        raise SpecificationError(place, f"{node.function} needs {expected} arguments, not {count}")
    result = function(Arguments(node.function, node.arguments, scope, place))
    if len(result.sql) > _LENGTH_MAX:
        raise SpecificationError(place, "the expression is too long")
    return result


def _constant(node: syntax.Constant, scope: Scope) -> Value:
    value = node.value
    if node.array_type:
        kind, cast = _ARRAYS.get(node.array_type, _ARRAYS["STRING"])
        return Value(f"CAST({scope.bind(value)} AS {cast})", kind)
    if value is None:
        return MISSING
    if isinstance(value, str):
        return Value(f"CAST({scope.bind(value)} AS VARCHAR)", ValueType.STRING)
    if isinstance(value, float):
        return Value(f"CAST({scope.bind(value)} AS DOUBLE)", ValueType.DOUBLE)
    return Value(f"CAST({scope.bind(value)} AS BIGINT)", ValueType.LONG)
