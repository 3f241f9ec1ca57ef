"""The words, names and signs of a statement."""

from __future__ import annotations

import re
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.mysql.servers import quoted

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

ANSI_QUOTES: Final = 1 << 2
"""The bit of sql_mode with which "a" is a name."""
NO_BACKSLASH_ESCAPES: Final = 1 << 20


@cache
def _pattern(sql_mode: int) -> re.Pattern[str]:
    def between(quote: str, *, has_escapes: bool) -> str:
        body = rf"[^{quote}\\]|\\." if has_escapes else f"[^{quote}]"
        return f"{quote}(?:{body}|{quote}{quote})*{quote}"

    name_quotes, text_quotes = ('`"', "'") if sql_mode & ANSI_QUOTES else ("`", "'\"")
    names = "|".join(between(quote, has_escapes=False) for quote in name_quotes)
    texts = "|".join(between(quote, has_escapes=not sql_mode & NO_BACKSLASH_ESCAPES) for quote in text_quotes)
    return re.compile(
        rf"""
        (?P<space>\s+|--(?=\s|$)[^\n]*|\#[^\n]*|/\*(?!M?!).*?\*/)
        |(?P<conditional>/\*M?!(?:\d{{5,6}})?|\*/(?!\*[^!M]))
        |(?P<name>{names})
        |(?P<text>{texts})
        |(?P<word>[\w$\x80-\U0010ffff]+)
        |(?P<other>.)
        """,
        re.VERBOSE | re.DOTALL | re.ASCII,
    )


class Token(NamedTuple):
    """A part of a statement that is neither a comment nor space."""

    word: str
    """A word in capitals, a sign, or a text with its quotes; empty for a quoted name."""
    name: str
    start: int
    end: int


def _matches(text: str, sql_mode: int) -> Iterator[re.Match[str]]:
    return _pattern(sql_mode & (ANSI_QUOTES | NO_BACKSLASH_ESCAPES)).finditer(text)


def read_tokens(text: str, sql_mode: int = 0) -> list[Token]:
    """The tokens of a statement, also those in conditional comments."""
    found = []
    for match in _matches(text, sql_mode):
        kind, value = match.lastgroup, match[0]
        if kind in ("space", "conditional"):
            continue
        if kind == "name":
            word, name = "", value[1:-1].replace(value[0] * 2, value[0])
        else:
            word, name = value.upper(), value
        found.append(Token(word, name, match.start(), match.end()))
    return found


def names_in(text: str) -> set[str]:
    """All words and names of a text in lower case: a superset of the columns that it names."""
    return {token.name.lower() for token in read_tokens(text)}


def conditional_comments(text: str, sql_mode: int = 0) -> Iterator[tuple[re.Match[str], int]]:
    """The opening (``/*!50705``) and the end of each comment whose content some servers execute."""
    opening = None
    for match in _matches(text, sql_mode) if "!" in text else ():
        if match.lastgroup != "conditional":
            continue
        if match[0] != "*/":
            opening = match
        elif opening is not None:
            yield opening, match.end()
            opening = None


def replaced(text: str, changes: Iterable[tuple[int, int, str]]) -> str:
    """A text in which ranges (start, end, new text) are replaced. The ranges must not overlap."""
    parts = []
    at = 0
    for start, end, new in sorted(changes):
        parts += [text[at:start], new]
        at = end
    return "".join([*parts, text[at:]])


def with_other_names(condition: str, names: Mapping[str, str]) -> str:
    """A condition with other columns. All names in it have quotes; ``names`` has the old ones in lower case."""
    if not names:
        return condition
    columns = [token for token in read_tokens(condition) if token.word == "" and token.name.lower() in names]
    return replaced(condition, [(token.start, token.end, quoted(names[token.name.lower()])) for token in columns])
