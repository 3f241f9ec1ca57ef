"""Druid's SQL as trees."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import islice
from typing import Any, ClassVar, Final

from sqlglot import exp
from sqlglot.dialects.druid import Druid
from sqlglot.errors import ParseError, SqlglotError
from sqlglot.parser import IsPredicatePrecedence
from sqlglot.tokenizer_core import TokenType

from corral.timeline.expressions.syntax import TOKENS_MAX
from corral.timeline.sql.errors import PlanError, SqlSyntaxError
from corral.timeline.sql.parameters import Parameter, as_literal

_DruidParser: Final = Druid.Parser
_SPECIAL_SYNTAX: Final = (
    ["CAST", "CEIL", "EXTRACT", "FLOOR", "JSON_OBJECT", "JSON_VALUE", "POSITION", "SUBSTRING", "TRIM", "TRY_CAST"]
)  # fmt: skip


class _Parser(_DruidParser):  # type: ignore[misc, valid-type]
    """Leaves functions as they are written, because each of them is translated by its name."""

    FUNCTIONS: ClassVar[dict[str, Any]] = {}
    FUNCTION_PARSERS: ClassVar[dict[str, Any]] = {
        name: _DruidParser.FUNCTION_PARSERS[name] for name in _SPECIAL_SYNTAX
    } | {
        "CEILING": _DruidParser.FUNCTION_PARSERS["CEIL"],
    }

    # a > 1 IS TRUE asks whether a > 1 is true, not a > (1 IS TRUE).
    IS_PREDICATE_PRECEDENCE: ClassVar[IsPredicatePrecedence] = IsPredicatePrecedence.LOW

    # DIV is a function in Druid, not an operator.
    FACTOR: ClassVar[dict[TokenType, Any]] = {
        token: kind for token, kind in _DruidParser.FACTOR.items() if token is not TokenType.DIV
    }
    FUNC_TOKENS: ClassVar[set[TokenType]] = {*_DruidParser.FUNC_TOKENS, TokenType.DIV}

    def _parse_position(self, haystack_first: bool = False) -> exp.StrPosition:
        position: exp.StrPosition = super()._parse_position(haystack_first)
        if self._match(TokenType.FROM):
            position.set("position", self._parse_bitwise())
        return position

    def _parse_json_value(self) -> exp.JSONValue:
        """The parent translates the path, which loses its text."""
        arguments = self._parse_csv(self._parse_bitwise)
        returning = self._parse_types() if self._match_text_seq("RETURNING") else None
        return exp.JSONValue(this=arguments[0], path=arguments[-1], returning=returning)

    def _warn_unsupported(self) -> None:
        """EXPLAIN is not parsed by the parent, which says so in the log."""


class _Dialect(Druid):
    Parser = _Parser


_DIALECT: Final = _Dialect()
_TOKEN: Final = re.compile(r"""'[^']*+'?|"[^"]*+"?|--[^\n]*+|/\*(?s:.*?)(?:\*/|\Z)|\w++|\S""")
"""Close enough to the parser's tokens to count them before they take memory."""


def parse(sql: str) -> list[exp.Expr]:
    """The statements in a text. Raises SqlSyntaxError."""
    if len(sql) > TOKENS_MAX and next(islice(_TOKEN.finditer(sql), TOKENS_MAX, None), None):
        raise SqlSyntaxError(f"the statement has more than {TOKENS_MAX:,} tokens")
    try:
        return [statement for statement in _DIALECT.parse(sql) if statement is not None]
    except ParseError as error:
        raise SqlSyntaxError(_describe(error)) from None
    except SqlglotError:
        raise SqlSyntaxError("the text cannot be split into words: a quote may be missing") from None
    except RecursionError:
        raise SqlSyntaxError("the statement has too many levels") from None


def _describe(error: ParseError) -> str:
    if not error.errors:
        return str(error)
    found = error.errors[0]
    description = str(found["description"])
    if description.startswith("Required keyword"):
        description = "something is missing after this"
    near = found["highlight"] or "the end"
    return f"line {found['line']}, column {found['col']}, at {near}: {description.lower()}"


def fill_in(sql: str, parameters: Sequence[Parameter]) -> str:
    """The text with values instead of question marks. Raises PlanError if their numbers differ."""
    if "?" not in sql and not parameters:
        return sql
    try:
        marks = [token for token in _DIALECT.tokenize(sql) if token.token_type is TokenType.PLACEHOLDER]
    except SqlglotError:
        return sql  # the parser says what is wrong
    if len(marks) != len(parameters):
        raise PlanError(f"the statement has {len(marks)} question marks, but there are {len(parameters)} parameters")
    parts = []
    end = 0
    for place, (mark, parameter) in enumerate(zip(marks, parameters, strict=True), 1):
        parts += [sql[end : mark.start], as_literal(parameter, place)]
        end = mark.end + 1
    return "".join([*parts, sql[end:]])
