"""What the definition of a column says, and the binlog's description of a table lacks."""

from __future__ import annotations

import re
from itertools import takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.schema.statement_tokens import Token

BOOLEAN: Final = "boolean"
MAYBE_BOOLEAN: Final = "tinyint(1)"
"""How a server shows a column that was declared as BOOLEAN."""
ROUNDED_FLOAT: Final = "float(m,d)"
NOW: Final = "NOW"

_CLOCKS: Final = ("CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP")
_TRUTH: Final = {"TRUE": "1", "FALSE": "0"}
_NUMBER: Final = re.compile(
    r"0x[0-9a-f]+|0b[01]+|(?P<base>[xb])'(?P<digits>[0-9a-f]*)'|[-+]?\s*(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?",
    re.IGNORECASE,
)
_BEFORE_TEXT: Final = re.compile(r"_\w+|N|DATE|TIME|TIMESTAMP")


class Declaration(NamedTuple):
    """The spelling of a column's type, and its default."""

    type: str = ""
    """BOOLEAN, MAYBE_BOOLEAN or ROUNDED_FLOAT; empty for all others."""
    default: str = ""
    """A number, also with ``0x`` or ``0b``; NOW; or a quote and then a string as the statement has it.

    Empty for NULL and for an expression.
    """


def read_declaration(text: str, definition: Sequence[Token], *, is_shown: bool = False) -> Declaration:
    """Read the tokens of ``text`` from a column's name on. ``is_shown``: the text is from SHOW CREATE TABLE."""
    words = [token.word for token in definition[1:5]]
    kind = ""
    if words[:1] in (["BOOL"], ["BOOLEAN"]):
        kind = BOOLEAN
    elif is_shown and words == ["TINYINT", "(", "1", ")"]:
        kind = MAYBE_BOOLEAN
    elif words[:2] in (["FLOAT", "("], ["FLOAT4", "("]) and words[3:] == [","]:
        kind = ROUNDED_FLOAT
    return Declaration(kind, read_default(text, definition[1:]))


def read_default(text: str, tokens: Sequence[Token]) -> str:
    """The :attr:`Declaration.default` among tokens of ``text``."""
    depth, found = 0, ""
    for index, token in enumerate(tokens):
        depth += (token.word == "(") - (token.word == ")")
        # The word also ends other clauses, such as COLUMN_FORMAT DEFAULT. No literal follows it there.
        if token.word == "DEFAULT" and not depth:
            found = _read_literal(text, tokens[index + 1 :]) or found
    return found


def _read_literal(text: str, tokens: Sequence[Token]) -> str:
    if tokens and _BEFORE_TEXT.fullmatch(tokens[0].word):
        tokens = tokens[1:]
    if not tokens:
        return ""
    if strings := list(takewhile(lambda token: token.word.startswith(("'", '"')), tokens)):
        return "'" + "".join(token.name[1:-1] for token in strings)
    if number := _NUMBER.match(text, tokens[0].start):
        return (f"0{number['base']}{number['digits']}" if number["base"] else "".join(number[0].split())).lower()
    return NOW if tokens[0].word in _CLOCKS else _TRUTH.get(tokens[0].word, "")
