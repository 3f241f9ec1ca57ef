"""Functions of text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import ANY, BOOLEAN, LONG, STRING, Function, of_texts
from corral.timeline.expressions.scope import Value
from corral.timeline.expressions.values import as_long, as_string

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


def _concat(arguments: Arguments) -> Value:
    return Value(f"({' || '.join(as_string(each) for each in arguments.all())})", STRING)


def _substring(arguments: Arguments) -> Value:
    """Counts from 0. A length of -1 means the rest. There is nothing, not even an empty text, behind the end."""
    text, start = as_string(arguments[0]), as_long(arguments[1])
    length = "" if len(arguments) == 2 or arguments.constant(2) == -1 else f", {as_long(arguments[2])}"
    return Value(f"(CASE WHEN {start} < length({text}) THEN substring({text}, {start} + 1{length}) END)", STRING)


def _side(function: str) -> Function:
    return (
        lambda arguments: Value(f"{function}({as_string(arguments[0])}, {as_long(arguments[1])})", STRING),
        2,
        2,
    )


def _repeat(arguments: Arguments) -> Value:
    times = as_long(arguments[1])
    return Value(f"(CASE WHEN {times} > 0 THEN repeat({as_string(arguments[0])}, {times}) END)", STRING)


def _trim(function: str) -> Function:
    def apply(arguments: Arguments) -> Value:
        letters = as_string(arguments[1]) if len(arguments) > 1 else "' '"
        return Value(f"{function}({as_string(arguments[0])}, {letters})", STRING)

    return apply, 1, 2


def _pad(function: str) -> Function:
    def apply(arguments: Arguments) -> Value:
        text, length, letters = as_string(arguments[0]), as_long(arguments[1]), as_string(arguments[2])
        padded = f"{function}({text}, CAST({length} AS INTEGER), {letters})"
        cut = f"WHEN {letters} = '' THEN left({text}, {length})"
        return Value(f"(CASE WHEN {length} < 1 THEN NULL {cut} ELSE {padded} END)", STRING)

    return apply, 3, 3


def _position(arguments: Arguments) -> Value:
    text, searched = as_string(arguments[0]), as_string(arguments[1])
    if len(arguments) == 2:
        return Value(f"(strpos({text}, {searched}) - 1)", LONG)
    start = as_long(arguments[2])
    found = f"strpos(substring({text}, {start} + 1), {searched})"
    return Value(f"(CASE WHEN {found} = 0 THEN -1 ELSE {found} + {start} - 1 END)", LONG)


def _parse_long(arguments: Arguments) -> Value:
    radix = arguments.constant(1, 10)
    text = as_string(arguments[0])
    if radix == 16:
        digits = f"regexp_replace(lower({text}), '^0x', '')"
        return Value(f"TRY_CAST('0x' || {digits} AS BIGINT)", LONG)
    if radix != 10:
        raise arguments.error(f"the radix {radix} is not supported, only 10 and 16")
    # DuckDB would round '12.5'.
    return Value(f"(CASE WHEN regexp_full_match({text}, '[+-]?[0-9]+') THEN TRY_CAST({text} AS BIGINT) END)", LONG)


def _like(arguments: Arguments) -> Value:
    escape = f" ESCAPE {as_string(arguments[2])}" if len(arguments) > 2 else ""
    return Value(f"({as_string(arguments[0])} LIKE {as_string(arguments[1])}{escape})", BOOLEAN)


def _regexp_extract(arguments: Arguments) -> Value:
    text, pattern = as_string(arguments[0]), as_string(arguments[1])
    group = arguments.constant(2, 0)
    if not isinstance(group, int):
        raise arguments.error("the number of the group must be a whole number")
    return Value(
        f"(CASE WHEN regexp_matches({text}, {pattern}) THEN regexp_extract({text}, {pattern}, {group}) END)", STRING
    )


def _regexp_replace(arguments: Arguments) -> Value:
    replacement = f"regexp_replace({as_string(arguments[2])}, '\\$(\\d)', '\\\\\\1', 'g')"
    return Value(f"regexp_replace({as_string(arguments[0])}, {as_string(arguments[1])}, {replacement}, 'g')", STRING)


TEXT: Final[dict[str, Function]] = {
    "concat": (_concat, 1, ANY),
    "contains_string": of_texts("contains({0}, {1})", 2, BOOLEAN),
    "icontains_string": of_texts("contains(lower({0}), lower({1}))", 2, BOOLEAN),
    "left": _side("left"),
    "right": _side("right"),
    "like": (_like, 2, 3),
    "lower": of_texts("lower({0})"),
    "upper": of_texts("upper({0})"),
    "reverse": of_texts("reverse({0})"),
    "repeat": (_repeat, 2, 2),
    "replace": of_texts("replace({0}, {1}, {2})", 3),
    "strlen": of_texts("length({0})", 1, LONG),
    "strpos": (_position, 2, 3),
    "substring": (_substring, 2, 3),
    "trim": _trim("trim"),
    "ltrim": _trim("ltrim"),
    "rtrim": _trim("rtrim"),
    "lpad": _pad("lpad"),
    "rpad": _pad("rpad"),
    "parse_long": (_parse_long, 1, 2),
    "regexp_extract": (_regexp_extract, 2, 3),
    "regexp_like": of_texts("regexp_matches({0}, {1})", 2, BOOLEAN),
    "regexp_replace": (_regexp_replace, 3, 3),
    "decode_base64_utf8": of_texts("decode(from_base64({0}))"),
}
