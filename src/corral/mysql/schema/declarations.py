"""What the definition of a column says, and the binlog's description of a table lacks."""

from __future__ import annotations

import re
from itertools import takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.schema.statement_tokens import Token

BOOLEAN: Final = "BOOLEAN"
MAYBE_BOOLEAN: Final = "TINYINT(1)"
"""How a server shows a column that was declared as BOOLEAN."""
ROUNDED_FLOAT: Final = "FLOAT(M,D)"
"""Also DOUBLE(M,D) and REAL(M,D)."""
NOW: Final = "NOW"

_FLOATS: Final = ("FLOAT", "FLOAT4", "FLOAT8", "DOUBLE", "REAL")
_CLOCKS: Final = ("CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP")
_TRUTH: Final = {"TRUE": "1", "FALSE": "0"}
_NUMBER: Final = re.compile(
    r"0x[0-9a-f]+|0b[01]+|(?P<base>[xb])'(?P<digits>[0-9a-f]*)'|[-+]?\s*(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?",
    re.IGNORECASE,
)
_BEFORE_TEXT: Final = re.compile(r"_\w+|N|DATE|TIME|TIMESTAMP")
_STRING: Final = re.compile(r"""['"]|0[xb]|[xb]'""", re.IGNORECASE)
_SIZE: Final = re.compile(r"\w+(?: (?:PRECISION|VARYING|VARCHAR|CHAR|CHARACTER))* \( (?:(\d+) , )?(\d+) \)")
_ESCAPES: Final = {"0": "\0", "b": "\b", "n": "\n", "r": "\r", "t": "\t", "Z": "\x1a", "%": "\\%", "_": "\\_"}


class Declaration(NamedTuple):
    """The spelling of a column's type, and its default."""

    type: str = ""
    """BOOLEAN, MAYBE_BOOLEAN, ROUNDED_FLOAT, or else the first word of the type in capitals."""
    default: str = ""
    """A number, also with ``0x`` or ``0b``; NOW; or a quote and then a string without escapes.

    Empty for NULL and for an expression. A character set may come first, as in ``_latin1 0xe9``.
    """
    size: int | None = None
    """The last number in the parentheses of the type: a length, or the digits of the fraction."""


class Syntax(NamedTuple):
    """How a server has read a statement."""

    has_escapes: bool = True
    """False with NO_BACKSLASH_ESCAPES."""
    is_mariadb: bool = False
    """MariaDB takes a literal in parentheses as a literal, and MySQL as an expression."""
    is_shown: bool = False
    """Whether the statement is the result of SHOW CREATE TABLE."""


def read_declaration(text: str, definition: Sequence[Token], syntax: Syntax) -> Declaration:
    """Read the tokens of ``text`` from a column's name on."""
    words = [token.word for token in definition[1:9]]
    kind, sizes = "".join(words[:1]), _SIZE.match(" ".join(words))
    if kind == "BOOL":
        kind = BOOLEAN
    elif syntax.is_shown and "".join(words[:4]) == MAYBE_BOOLEAN:
        kind = MAYBE_BOOLEAN
    elif kind in _FLOATS and sizes and sizes[1]:
        kind = ROUNDED_FLOAT
    return Declaration(kind, read_default(text, definition[1:], syntax), int(sizes[2]) if sizes else None)


def read_default(text: str, tokens: Sequence[Token], syntax: Syntax) -> str:
    """The :attr:`Declaration.default` among tokens of ``text``."""
    depth, found = 0, ""
    for index, token in enumerate(tokens):
        depth += (token.word == "(") - (token.word == ")")
        # The word also ends other clauses, such as COLUMN_FORMAT DEFAULT. No literal follows it there.
        if token.word == "DEFAULT" and not depth:
            found = _read_value(text, tokens[index + 1 :], syntax) or found
    return found


def _read_value(text: str, tokens: Sequence[Token], syntax: Syntax) -> str:
    """The literal at the start of the tokens; empty if there is none, or if it is only a part of an expression."""
    depth = len(list(takewhile(lambda token: token.word == "(", tokens))) if syntax.is_mariadb else 0
    literal, end = _read_literal(text, tokens[depth:], syntax)
    following = [token.word for token in tokens if token.start >= end]
    return literal if following[:depth] == [")"] * depth else ""


def _read_literal(text: str, tokens: Sequence[Token], syntax: Syntax) -> tuple[str, int]:
    """The literal at the start of the tokens, and where it ends in ``text``."""
    charset = ""
    # In an expression of MariaDB, such a word can also be the name of a column.
    if tokens[1:] and _BEFORE_TEXT.fullmatch(word := tokens[0].word) and _STRING.match(text, tokens[1].start):
        charset, tokens = f"{word.lower()} " if word.startswith("_") and word != "_BINARY" else "", tokens[1:]
    if not tokens:
        return "", 0
    if strings := list(takewhile(lambda token: token.word.startswith(("'", '"')), tokens)):
        return "'" + "".join(_unquote(token.name, syntax) for token in strings), strings[-1].end
    if number := _NUMBER.match(text, tokens[0].start):
        digits = f"0{number['base']}{number['digits']}" if number["base"] else "".join(number[0].split())
        return charset + digits.lower(), number.end()
    if tokens[0].word in _CLOCKS:
        has_arguments = [token.word for token in tokens[1:2]] == ["("]
        return NOW, next(token.end for token in tokens if token.word == ")" or not has_arguments)
    return _TRUTH.get(tokens[0].word, ""), tokens[0].end


def _unquote(string: str, syntax: Syntax) -> str:
    escape = string[0] * 2 + (r"|(?s:\\.)" if syntax.has_escapes else "")
    return re.sub(escape, lambda match: _ESCAPES.get(match[0][1], match[0][1]), string[1:-1])
