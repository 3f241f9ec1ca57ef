"""Which rows of a datasource a condition can be true for, judged by their time."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from sqlglot import exp

from corral.timeline.expressions.periods import parse_instant
from corral.timeline.sql.functions import interval_bounds

if TYPE_CHECKING:
    from corral.timeline.sql.expressions import Expressions

_LITERAL: Final = re.compile(r"TIMESTAMP '([^']*)'")
_FLIPPED: Final[dict[type[exp.Expr], type[exp.Expr]]] = {
    exp.GT: exp.LT,
    exp.GTE: exp.LTE,
    exp.LT: exp.GT,
    exp.LTE: exp.GTE,
    exp.EQ: exp.EQ,
}


def narrow(expressions: Expressions, condition: exp.Expr, evaluate: Callable[[str], int | None]) -> None:
    """Tell the datasources which of their rows can fulfil the condition of WHERE.

    ``evaluate`` computes a constant time in SQL, in milliseconds since 1970.
    """
    for part in _parts(condition):
        if type(part) in _FLIPPED:
            _compare(expressions, part, evaluate)
        elif isinstance(part, exp.Between) and not part.args.get("symmetric") and not part.args.get("negate"):
            _compare(expressions, exp.GTE(this=part.this, expression=part.args["low"]), evaluate)
            _compare(expressions, exp.LTE(this=part.this, expression=part.args["high"]), evaluate)
        elif isinstance(part, exp.Anonymous) and str(part.this).upper() == "TIME_IN_INTERVAL":
            reading = expressions.time_column(part.expressions[0])
            if reading is not None:
                reading.narrow(*interval_bounds(part.expressions[1]))


def _parts(condition: exp.Expr) -> Iterator[exp.Expr]:
    """The conditions that must all be true."""
    if isinstance(condition, exp.Paren):
        yield from _parts(condition.this)
    elif isinstance(condition, exp.And):
        for part in condition.flatten():
            yield from _parts(part)
    else:
        yield condition


def _compare(expressions: Expressions, node: exp.Expr, evaluate: Callable[[str], int | None]) -> None:
    sign = type(node)
    column, other = node.this, node.expression
    reading = expressions.time_column(column)
    if reading is None:
        reading = expressions.time_column(other)
        sign, other = _FLIPPED[sign], column
    if reading is None:
        return
    moment = _constant(expressions, other, evaluate)
    if moment is None:
        return
    if sign is not exp.LT and sign is not exp.LTE:
        reading.narrow(moment, None)
    if sign is not exp.GT and sign is not exp.GTE:
        reading.narrow(None, moment if sign is exp.LT else moment + 1)


def _constant(expressions: Expressions, node: exp.Expr, evaluate: Callable[[str], int | None]) -> int | None:
    if node.find(exp.Query) is not None:
        return None
    before = expressions.columns_used
    sql = expressions.time(node).sql
    if expressions.columns_used != before:
        return None
    literal = _LITERAL.fullmatch(sql)
    return parse_instant(literal[1]) if literal else evaluate(sql)
