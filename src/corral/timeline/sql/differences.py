"""Warnings for the statements whose result can differ from Druid's."""

from __future__ import annotations

from collections.abc import Iterator

from sqlglot import exp

from corral.timeline.expressions.functions.times import ISO_YEAR_WARNING
from corral.timeline.sql.aggregates import AGGREGATES


def find_differences(statement: exp.Expr) -> Iterator[str]:
    """A warning for each such place in a statement."""
    for node in statement.walk():
        name = _function_name(node)
        if name == "BIT_AND":
            yield "BIT_AND is the AND of the values; Druid begins with 0, and so always gives 0"
        elif "ISOYEAR" in _units(node, name):
            yield ISO_YEAR_WARNING
        elif isinstance(node, exp.Select) and _limits_ordered_subquery(node):
            yield "Druid ignores the ORDER BY of a subquery, so LIMIT can take other rows: put ORDER BY beside LIMIT"


def _function_name(node: exp.Expr) -> str:
    return node.name.upper() if isinstance(node, exp.Anonymous) else ""


def _units(node: exp.Expr, name: str) -> list[str]:
    units = [node.this] if isinstance(node, exp.Extract) else node.expressions[1:2] if name == "TIME_EXTRACT" else []
    return [unit.name.upper() for unit in units]


def _limits_ordered_subquery(node: exp.Select) -> bool:
    given = {name for name, value in node.args.items() if value}
    if given.isdisjoint({"limit", "offset"}) or not given.isdisjoint({"order", "group", "distinct"}):
        return False
    if any(_function_name(each) in AGGREGATES for item in node.expressions for each in item.walk()):
        return False
    sources = [node.args[name] for name in given & {"from_", "with_"}]
    subqueries = [each for source in sources for each in source.find_all(exp.Query)]
    return any(each.args.get("order") and not each.args.get("limit") for each in subqueries)
