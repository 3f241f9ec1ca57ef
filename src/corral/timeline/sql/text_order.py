"""Finds the string columns whose order decides the result of a SELECT."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sqlglot import exp

from corral.timeline.sql.errors import PlanError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from corral.timeline.numeric_text import TextColumn
    from corral.timeline.sql.names import Names

Origins = frozenset["TextColumn"]
"""The string columns of datasources from which an expression takes its values."""

_EXTREMES: Final = frozenset({"MIN", "MAX", "GREATEST", "LEAST"})
_CHOICES: Final = frozenset({"COALESCE", "NVL", "GREATEST", "LEAST"})
"""Functions that return one of their arguments."""
_PASSING: Final = frozenset(
    "MIN MAX NULLIF TRIM LTRIM RTRIM BTRIM ANY_VALUE EARLIEST LATEST EARLIEST_BY LATEST_BY "  # noqa: SIM905
    "FIRST_VALUE LAST_VALUE LAG LEAD".split()
)
"""Functions that return a value of their first argument."""


def find_origins(node: exp.Expr, names: Names) -> Origins:
    """The origins of an expression that was translated without an error."""
    if isinstance(node, exp.Column):
        return _of_column(node, names) or frozenset()
    parts: Sequence[exp.Expr | None] = ()
    if isinstance(node, exp.Paren | exp.Alias | exp.Filter | exp.Window | exp.Trim):
        parts = [node.this]
    elif isinstance(node, exp.Case):
        parts = [*(branch.args["true"] for branch in node.args["ifs"]), node.args.get("default")]
    elif _function_name(node) in _CHOICES | _PASSING:
        parts = node.expressions if _function_name(node) in _CHOICES else node.expressions[:1]
    return frozenset().union(*(find_origins(part, names) for part in parts if part is not None))


def find_ordered(select: exp.Select, names: Names, results: dict[str, Origins]) -> Iterator[TextColumn]:
    """The columns that a SELECT orders or compares as text. Its subqueries are searched when they are translated."""

    def origins(node: exp.Expr) -> Origins:
        is_alias = isinstance(node, exp.Column) and _of_column(node, names) is None
        return results.get(node.name, frozenset()) if is_alias else find_origins(node, names)

    def compared(*operands: exp.Expr) -> Origins:
        """Beside a number, text is compared as a number."""
        found = [origins(each) for each in operands]
        is_text = all(each or operand.is_string for each, operand in zip(found, operands, strict=True))
        return frozenset().union(*found) if is_text else frozenset()

    for node in select.walk(
        prune=lambda each: each is not select and isinstance(each, exp.Query | exp.With | exp.From)
    ):
        if isinstance(node, exp.LT | exp.LTE | exp.GT | exp.GTE):
            yield from compared(node.this, node.expression)
        elif isinstance(node, exp.Between):
            yield from compared(node.this, node.args["low"], node.args["high"])
        elif _function_name(node) in _EXTREMES:
            yield from compared(*node.expressions)
        elif isinstance(node, exp.Ordered):
            named = of_result(node.this, results) if node.parent is select.args.get("order") else None
            yield from origins(node.this) if named is None else named


def of_result(key: exp.Expr, results: dict[str, Origins]) -> Origins | None:
    """The origins of a key of ORDER BY; None unless it is the number or the name of a result."""
    if isinstance(key, exp.Literal) and not key.is_string:
        return list(results.values())[int(key.name) - 1]
    return results.get(key.name) if isinstance(key, exp.Column) and not key.table else None


def _of_column(node: exp.Column, names: Names) -> Origins | None:
    """None for an alias, and for a name in ON that a later join has made ambiguous."""
    try:
        found = names.find(node.name, node.table or None)
    except PlanError:
        return None
    return found.relation.origins.get(found.name, frozenset())


def _function_name(node: exp.Expr) -> str:
    return node.name.upper() if isinstance(node, exp.Anonymous) else ""
