"""JSON text that keeps its numbers, and the SQL types that MySQL can store in it."""

from __future__ import annotations

import json
import re
from decimal import Decimal
from typing import Any, Final, Self

MARK: Final = "\ud800"
"""Begins a string that stands for a value with an SQL type: ``DATE 2020-01-02``. No UTF-8 text has this character."""
JSON_TABLE_SINCE: Final = (8, 0, 14)
"""The first version of MySQL whose JSON_TABLE can read and write such values."""
SIMPLE_KEY: Final = re.compile(r'[^"\\\x00-\x1f]+')
"""A key that every version finds by a path in which it stands between quotes."""
_MARKED: Final = re.compile(f'"{MARK}(?:DECIMAL ([^"]*)"|\\w+ ([^"]*"))')
_STRING_OR_FRACTION: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|(-?\d+(?=[.e])(?:\.\d+)?(?:e[-+]?\d+)?)')


class Number(str):
    """A number with a point or an exponent, as it is written. A float would lose digits."""

    __slots__ = ()


class TypedJson(str):  # noqa: SLOT000 - a subclass of str cannot have slots
    """The text that the server shows for a value with dates, times, decimals or binary values in it."""

    marked: str
    """The text in which these have a MARK."""

    def __new__(cls, marked: str) -> Self:
        text = super().__new__(cls, _MARKED.sub(lambda match: match[1] or f'"{match[2]}', marked))
        text.marked = marked
        return text

    def __repr__(self) -> str:
        return f"TypedJson({self.marked!r})"


def unmarked(text: str) -> str:
    """The value for a row: TypedJson if the text has marks."""
    return TypedJson(text) if MARK in text else text


def parse_json(text: str) -> Any:
    """The value of a text, with marks if it is TypedJson."""
    marked = text.marked if isinstance(text, TypedJson) else text
    return (_WITH_SIGNED_ZERO if "-0" in marked else _DECODER).decode(marked)


def _integer(text: str) -> int | Number:
    """MySQL 5.7 shows the DOUBLE -0.0 as -0, and an int would lose the sign."""
    return Number("-0.0") if text == "-0" else int(text)


_DECODER: Final = json.JSONDecoder(parse_float=Number)
_WITH_SIGNED_ZERO: Final = json.JSONDecoder(parse_float=Number, parse_int=_integer)


def write_json(value: Any) -> str:
    """The text of what :func:`parse_json` returns, in the server's form."""
    if isinstance(value, Number):
        return str(value)
    if isinstance(value, list):
        return f"[{', '.join(map(write_json, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{write_json(key)}: {write_json(member)}" for key, member in value.items()) + "}"
    return json.dumps(value, ensure_ascii=False)


def selected_texts(text: str) -> list[str]:
    """What a SELECT gives for a value from the binlog: in MySQL 8, and in 5.7, which shows 2.0 as 2."""
    marked = text.marked if isinstance(text, TypedJson) else text

    def shown(whole: str) -> str:
        return unmarked(
            _STRING_OR_FRACTION.sub(lambda match: _double(match[1], whole) if match[1] else match[0], marked)
        )

    return [shown(".0"), shown("")]


def _double(text: str, whole: str) -> str:
    """A DOUBLE in the server's notation. ``whole`` follows a number that has neither a point nor an exponent."""
    number = Decimal(text).normalize()
    plain = f"{number:f}"
    if number.adjusted() < -15 or (number.adjusted() >= 15 and "." not in plain):
        return f"{number:e}".replace("+", "")
    return plain if "." in plain else plain + whole
