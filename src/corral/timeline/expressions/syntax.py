"""Druid's expression language as a tree."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Final

from corral.timeline.errors import SpecificationError

_DEPTH_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Name:
    """A column."""

    name: str


@dataclass(frozen=True, slots=True)
class Constant:
    """A literal: text, a number, null, or an array of them with its type."""

    value: object
    array_type: str = ""


@dataclass(frozen=True, slots=True)
class Call:
    """A function with its arguments. Operators are functions under their signs."""

    function: str
    arguments: tuple[Node, ...]


Node = Name | Constant | Call

TOKENS_MAX: Final = 250_000
"""Of a statement or an expression: enough for a list of 100,000 values, each of which takes about 7 KB."""
_QUOTED_MAX: Final = 1000
_TOKEN: Final = re.compile(
    r"""\s*(?:
    (?P<double>\d+\.\d*(?:[eE][+-]?\d+)?|\d+[eE][+-]?\d+|(?:NaN|Infinity)\b)
    |(?P<long>\d+)
    |(?P<array>(?:ARRAY)?<(?:[A-Z]+)>(?=\s*\[))
    |(?P<name>[_$a-zA-Z][_$a-zA-Z0-9]*(?:\.[_$a-zA-Z0-9]+)*|"(?:[^"\\]++|\\.)*+")
    |(?P<text>'(?:[^'\\]++|\\.)*+')
    |(?P<sign>->|<=|>=|==|!=|&&|\|\||[-+*/%^<>!(),\[\]])
    |(?P<end>$)
    )""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_LEVELS: Final = (("&&", "||"), ("<", "<=", ">", ">=", "==", "!="), ("+", "-"), ("*", "/", "%"))
"""Binary operators, the weakest first. Druid gives ``&&`` and ``||`` the same strength."""


def parse(text: object, place: str) -> Node:
    """The tree of an expression. Raises SpecificationError, which shows where the mistake is."""
    if not isinstance(text, str):
        raise SpecificationError(place, f"{text!r} is not an expression")
    parser = _Parser(text, place)
    node = parser.binary(0)
    if parser.kind != "end":
        raise parser.error(f"{parser.token} was not expected")
    return node


class _Parser:
    def __init__(self, text: str, place: str) -> None:
        self._text = text
        self._place = place
        self._position = 0
        self._depth = 0
        self._tokens = 0
        self._advance()

    def error(self, problem: str) -> SpecificationError:
        where = f"at character {self._start + 1} of {self._text[:_QUOTED_MAX]!r}"
        return SpecificationError(self._place, f"{problem}, {where}")

    def _advance(self) -> None:
        self._start = self._position
        self._tokens += 1
        if self._tokens > TOKENS_MAX:
            raise self.error(f"the expression has more than {TOKENS_MAX:,} tokens")
        found = _TOKEN.match(self._text, self._position)
        if found is None or found.lastgroup is None:
            raise self.error("this cannot be read")
        self.kind = found.lastgroup
        self.token = found[self.kind]
        self._start = found.start(self.kind)
        self._position = found.end()
        if self.token == "->":
            raise self.error("lambda expressions are not supported")

    def _take(self, sign: str) -> bool:
        if self.kind != "sign" or self.token != sign:
            return False
        self._advance()
        return True

    def _expect(self, sign: str) -> None:
        if not self._take(sign):
            raise self.error(f"{sign} was expected instead of {self.token or 'the end'}")

    def binary(self, level: int) -> Node:
        if level == len(_LEVELS):
            return self._power()
        left = self.binary(level + 1)
        while self.kind == "sign" and self.token in _LEVELS[level]:
            operator = self.token
            self._advance()
            left = Call(operator, (left, self.binary(level + 1)))
        return left

    def _power(self) -> Node:
        base = self._unary()
        return Call("^", (base, self._power())) if self._take("^") else base

    def _unary(self) -> Node:
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise self.error("the expression is nested too deeply")
        try:
            if self._take("-"):
                node = self._unary()
                if isinstance(node, Constant) and isinstance(node.value, (int, float)):
                    return Constant(-node.value)
                return Call("negate", (node,))
            if self._take("!"):
                return Call("!", (self._unary(),))
            return self._primary()
        finally:
            self._depth -= 1

    def _primary(self) -> Node:
        kind, token = self.kind, self.token
        if self._take("("):
            node = self.binary(0)
            self._expect(")")
            return node
        if kind == "array" or token == "[":
            return self._array()
        if kind in {"sign", "end"}:
            raise self.error(f"a value was expected instead of {token or 'the end'}")
        self._advance()
        if kind == "double":
            return Constant(float(token))
        if kind == "long":
            return Constant(int(token))
        if kind == "text":
            return Constant(_unescape(token))
        if token.startswith('"'):
            return Name(_unescape(token))
        if self._take("("):
            return Call(token, self._arguments())
        return Constant(None) if token == "null" else Name(token)

    def _arguments(self) -> tuple[Node, ...]:
        if self._take(")"):
            return ()
        arguments = [self.binary(0)]
        while self._take(","):
            arguments.append(self.binary(0))
        self._expect(")")
        return tuple(arguments)

    def _array(self) -> Constant:
        array_type = ""
        if self.kind == "array":
            array_type = self.token.removeprefix("ARRAY").strip("<>")
            self._advance()
        self._expect("[")
        values: list[object] = []
        while not self._take("]"):
            if values:
                self._take(",")  # a space is enough
            node = self._unary()
            if not isinstance(node, Constant) or node.array_type:
                raise self.error("an array can only contain literals")
            values.append(node.value)
        return Constant(values, array_type or _array_type(values))


def _array_type(values: list[object]) -> str:
    if any(isinstance(value, str) for value in values):
        return "STRING"
    if not values or any(isinstance(value, float) for value in values):
        return "DOUBLE"
    return "LONG"


def _unescape(token: str) -> str:
    """The text of a token with quotes."""

    def replace(found: re.Match[str]) -> str:
        letter = found[1]
        return str(json.loads(f'"\\{letter}"')) if letter[0] in "bfnrtu" and letter != "u" else letter

    return _ESCAPE.sub(replace, token[1:-1])
