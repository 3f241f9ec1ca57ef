"""Functions of numbers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import DOUBLE, LONG, Function
from corral.timeline.expressions.scope import Value
from corral.timeline.expressions.values import as_double, as_long, as_number, cast, common_type

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


def _doubles(template: str, count: int = 1) -> Function:
    """A function of doubles. ``{0}`` in the template is the first argument."""
    return lambda arguments: Value(template.format(*map(as_double, arguments.all())), DOUBLE), count, count


def _longs(template: str, count: int = 2) -> Function:
    return lambda arguments: Value(template.format(*map(as_long, arguments.all())), LONG), count, count


def _same_number(template: str) -> Function:
    def apply(arguments: Arguments) -> Value:
        number = as_number(arguments[0])
        return Value(template.format(number.sql), number.type)

    return apply, 1, 1


def _round(arguments: Arguments) -> Value:
    number = as_number(arguments[0])
    places = as_long(arguments[1]) if len(arguments) > 1 else "0"
    kind = "BIGINT" if number.type is LONG else "DOUBLE"
    return Value(f"CAST(round({number.sql}, CAST({places} AS INTEGER)) AS {kind})", number.type)


def _safe_divide(arguments: Arguments) -> Value:
    left, right = as_number(arguments[0]), as_number(arguments[1])
    kind = common_type([left.type, right.type])
    sign = "//" if kind is LONG else "/"
    dividend, divisor = cast(left, kind).sql, cast(right, kind).sql
    quotient = f"({dividend} {sign} nullif({divisor}, 0))"
    # For Druid 0.0 / 0.0 is 0.
    return Value(
        quotient if kind is LONG else f"(CASE WHEN {dividend} = 0 AND {divisor} = 0 THEN 0 ELSE {quotient} END)", kind
    )


def _pi(_arguments: Arguments) -> Value:
    return Value("pi()", DOUBLE)


ARITHMETIC: Final[dict[str, Function]] = {
    "abs": _same_number("abs({})"),
    "acos": _doubles("acos({0})"),
    "asin": _doubles("asin({0})"),
    "atan": _doubles("atan({0})"),
    "atan2": _doubles("atan2({0}, {1})", 2),
    "cbrt": _doubles("cbrt({0})"),
    "ceil": _doubles("ceil({0})"),
    "copysign": _doubles("(abs({0}) * CASE WHEN {1} < 0 THEN -1 ELSE 1 END)", 2),
    "cos": _doubles("cos({0})"),
    "cosh": _doubles("cosh({0})"),
    "cot": _doubles("cot({0})"),
    "div": _longs("({0} // nullif({1}, 0))"),
    "exp": _doubles("exp({0})"),
    "expm1": _doubles("(exp({0}) - 1)"),
    "floor": _doubles("floor({0})"),
    "hypot": _doubles("sqrt({0} * {0} + {1} * {1})", 2),
    "log": _doubles("ln({0})"),
    "log10": _doubles("log10({0})"),
    "log1p": _doubles("ln(1 + {0})"),
    "pi": (_pi, 0, 0),
    "pow": _doubles("pow({0}, {1})", 2),
    "remainder": _doubles("({0} - {1} * round_even({0} / {1}, 0))", 2),
    "rint": _doubles("round_even({0}, 0)"),
    "round": (_round, 1, 2),
    "safe_divide": (_safe_divide, 2, 2),
    "signum": _doubles("CAST(sign({0}) AS DOUBLE)"),
    "sin": _doubles("sin({0})"),
    "sinh": _doubles("sinh({0})"),
    "sqrt": _doubles("sqrt({0})"),
    "tan": _doubles("tan({0})"),
    "tanh": _doubles("tanh({0})"),
    "todegrees": _doubles("degrees({0})"),
    "toradians": _doubles("radians({0})"),
    "bitwiseand": _longs("({0} & {1})"),
    "bitwiseor": _longs("({0} | {1})"),
    "bitwisexor": _longs("xor({0}, {1})"),
    "bitwisecomplement": _longs("(~{0})", 1),
    "bitwiseshiftleft": _longs("({0} << {1})"),
    "bitwiseshiftright": _longs("({0} >> {1})"),
}
