"""Which messages a person wants to see: text, regular expressions, and comparisons such as ``value.amount > 100``."""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final, NamedTuple

import re2

from corral.console.errors import ConsoleError
from corral.schemas.json_values import parse_json

_TOKEN: Final = re.compile(
    r"""\s*(?:
      (?P<text>"(?:[^"\\]|\\.)*"|'[^']*')
    | (?P<number>-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?)(?![\w.])
    | (?P<sign>&&|\|\||==|!=|<=|>=|=|<|>|~|!|\(|\))
    | (?P<word>[$\w](?:(?!&&|\|\|)[^\s=!<>~()"'])*)
    )""",
    re.VERBOSE,
)
_STEP: Final = re.compile(r"\.?([^.\[\]]+)|\[(\d+)\]|\[\"([^\"]*)\"\]")
_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_NESTING_MAX: Final = 50
_MISSING: Final = object()

Subject = Callable[[str], Any]
"""Returns a part of a message: ``key``, ``value``, ``headers``, ``partition``, ``offset``, ``size``, ``time``."""
Test = Callable[[Subject], bool]


def text_filter(wanted: str) -> Callable[[str], bool]:
    """Whether a text contains another one, whatever the case; ``/…/`` is a regular expression. Raises ConsoleError."""
    if len(wanted) > 2 and wanted.startswith("/") and wanted.endswith("/"):
        pattern = compile_pattern(wanted[1:-1])
        return lambda text: pattern.search(text) is not None
    lower = wanted.lower()
    return lambda text: lower in text.lower()


def compile_pattern(pattern: str | bytes, *, same_case: bool = True, dot_is_all: bool = False) -> Any:
    """A regular expression that takes time in proportion to the text, whatever it is. Raises ConsoleError."""
    options = re2.Options()
    options.case_sensitive = same_case
    options.dot_nl = dot_is_all
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0] if error.args else ""
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise ConsoleError(f"{pattern!r} is not a regular expression: {text}") from None


class _Token(NamedTuple):
    kind: str
    text: str


def parse_condition(text: str) -> Test:
    """Read a condition: comparisons with ``and``, ``or``, ``not`` and brackets. Raises ConsoleError.

    The words may have any case, and ``&&``, ``||`` and ``!`` mean the same.
    A comparison is ``PATH == VALUE``, with ``!=``, ``<``, ``<=``, ``>``, ``>=``, ``contains`` or ``matches`` (a regular
    expression) as well. A path alone is true if there is something.
    """
    return _Parser(text).parse()


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens: list[_Token] = []
        self._next = 0
        position = 0
        while text[position:].strip():
            found = _TOKEN.match(text, position)
            if found is None:
                raise ConsoleError(f"the condition cannot be read from {text[position:].strip()!r} on")
            kind = str(found.lastgroup)
            self._tokens.append(_Token(kind, found[kind]))
            position = found.end()

    def parse(self) -> Test:
        test = self._either(0)
        if self._next < len(self._tokens):
            raise ConsoleError(f"the condition should end before {self._tokens[self._next].text!r}")
        return test

    def _take(self, *texts: str) -> str | None:
        """The next token if it is one of these."""
        if self._next < len(self._tokens):
            token = self._tokens[self._next]
            if token.kind != "text" and token.text.lower() in texts:
                self._next += 1
                return token.text.lower()
        return None

    def _either(self, depth: int) -> Test:
        tests = [self._both(depth)]
        while self._take("or", "||"):
            tests.append(self._both(depth))
        return tests[0] if len(tests) == 1 else lambda subject: any(test(subject) for test in tests)

    def _both(self, depth: int) -> Test:
        tests = [self._single(depth)]
        while self._take("and", "&&"):
            tests.append(self._single(depth))
        return tests[0] if len(tests) == 1 else lambda subject: all(test(subject) for test in tests)

    def _single(self, depth: int) -> Test:
        if depth > _NESTING_MAX:
            raise ConsoleError("the condition has too many brackets within each other")
        if self._take("not", "!"):
            test = self._single(depth + 1)
            return lambda subject: not test(subject)
        if self._take("("):
            inner = self._either(depth + 1)
            if not self._take(")"):
                raise ConsoleError("the condition has a bracket that is not closed")
            return inner
        return self._comparison()

    def _comparison(self) -> Test:
        if self._next >= len(self._tokens) or self._tokens[self._next].kind != "word":
            raise ConsoleError("the condition needs a path such as value.amount, key or headers.trace")
        find = _path(self._tokens[self._next].text)
        self._next += 1
        sign = self._take("==", "=", "!=", "<=", ">=", "<", ">", "~", "contains", "matches")
        if sign is None:
            return lambda subject: not any(find(subject) is each for each in (_MISSING, None, False))
        if self._next >= len(self._tokens) or self._tokens[self._next].kind == "sign":
            raise ConsoleError(f"the condition needs a value after {sign}")
        wanted = _literal(self._tokens[self._next])
        self._next += 1
        return _compare(find, sign, wanted)


def _literal(token: _Token) -> Any:
    if token.kind == "text":
        return json.loads(token.text, strict=False) if token.text.startswith('"') else token.text[1:-1]
    if token.kind == "number":
        return parse_json(token.text)
    # Text without quotes is taken as it is.
    return {"true": True, "false": False, "null": None}.get(token.text, token.text)


def _path(text: str) -> Callable[[Subject], Any]:
    """What finds a part of a message. ``$`` is the value, as in JSONPath."""
    steps = [name or quoted or int(index) for name, index, quoted in _STEP.findall(text)]
    first = str(steps[0]) if steps else ""
    if first == "$":
        first = "value"
    first = {"header": "headers", "timestamp": "time"}.get(first, first)
    if first not in ("key", "value", "headers", "partition", "offset", "size", "time"):
        first, steps = "value", ["", *steps]

    def find(subject: Subject) -> Any:
        found = subject(first)
        for step in steps[1:]:
            if isinstance(found, dict):
                found = found.get(str(step), _MISSING)
            elif isinstance(found, list) and str(step).isdecimal() and int(step) < len(found):
                found = found[int(step)]
            else:
                return _MISSING
        # Literals are decimals, and the double 19.9 of Avro or Protobuf must equal the literal 19.9.
        return Decimal(repr(found)) if isinstance(found, float) else found

    return find


def _compare(find: Callable[[Subject], Any], sign: str, wanted: Any) -> Test:
    if sign in ("~", "matches"):
        pattern = compile_pattern(str(wanted))
        return lambda subject: pattern.search(_text(find(subject))) is not None
    if sign == "contains":
        lower = _text(wanted).lower()
        return lambda subject: lower in _text(find(subject)).lower()
    if sign in ("==", "="):
        return lambda subject: _equal(find(subject), wanted)
    if sign == "!=":
        return lambda subject: not _equal(find(subject), wanted)

    def ordered(subject: Subject) -> bool:
        found = find(subject)
        value = wanted
        try:
            if isinstance(value, str) != isinstance(found, str):
                # A key such as "17" can be compared with a number.
                found, value = Decimal(found), Decimal(value)
            return bool(_ORDERS[sign](found, value))
        except (TypeError, ValueError, ArithmeticError):
            return False

    return ordered


def _equal(found: Any, wanted: Any) -> bool:
    if found is _MISSING:
        return wanted is None
    if isinstance(found, bool) or isinstance(wanted, bool) or found is None or wanted is None:
        return found is wanted
    return bool(found == wanted) or _text(found) == _text(wanted)


def _text(value: Any) -> str:
    if value is _MISSING or value is None:
        return ""
    return str(value) if isinstance(value, (str, Decimal)) else json.dumps(value, ensure_ascii=False, default=str)
