"""Where a statement names tables, and where one that defines or changes a table names columns.

Most words can be both a column and something else: ``ADD date DATE COMMENT 'date'``. Their place tells which.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Iterator, Sequence

    from corral.mysql.schema.selection import TableName
    from corral.mysql.schema.statement_tokens import Token


class Mention(NamedTuple):
    """A table's name in the text of a statement."""

    name: TableName
    start: int
    end: int
    is_reference: bool = False
    """Whether its columns follow: ``REFERENCES table (column)``."""
    is_sequence: bool = False


_BEFORE_COLUMN: Final = frozenset({"ADD", "COLUMN", "DROP", "MODIFY", "CHANGE", "ALTER", "AFTER"})
"""A column follows these words outside parentheses."""
_BEFORE_VALUE: Final = frozenset("(,.+-*/%=<>!&|^~") | {
    "AND",
    "BETWEEN",
    "BINARY",
    "BY",
    "CASE",
    "DISTINCT",
    "DIV",
    "ELSE",
    "FROM",
    "LIKE",
    "MOD",
    "NOT",
    "OR",
    "REGEXP",
    "RLIKE",
    "THEN",
    "WHEN",
    "XOR",
}
"""A column follows these signs and words in parentheses: in a list or in an expression."""
_RESERVED: Final = frozenset(
    {
        "BINARY",
        "CASE",
        "CHECK",
        "COLUMN",
        "CONSTRAINT",
        "DISTINCT",
        "EXISTS",
        "FOREIGN",
        "FULLTEXT",
        "IF",
        "INDEX",
        "INTERVAL",
        "KEY",
        "LIKE",
        "NOT",
        "NULL",
        "PARTITION",
        "PRIMARY",
        "SELECT",
        "SPATIAL",
        "UNIQUE",
    }
)
"""Words that may stand where a column does. As the name of one they have quotes."""


def column_mentions(
    tokens: Sequence[Token], tables: Sequence[Mention], names: Container[str]
) -> Iterator[tuple[Token, Mention | None]]:
    """The places of columns.

    Args:
        tokens: the statement.
        tables: the tables in it.
        names: the columns that are looked for, in lower case.

    Yields the token, and the table that it belongs to; None for the table of the statement.
    """
    places = {each.start: each for each in tables}
    end = depth = other_depth = 0
    last: Mention | None = None
    other: Mention | None = None
    """The table whose columns are in these parentheses."""
    for index, token in enumerate(tokens):
        if token.start in places:
            last = places[token.start]
            end = last.end
        elif token.start < end:
            continue
        elif token.word == "(":
            depth += 1
            if last is not None and last.is_reference:
                other, other_depth = last, depth
            last = None
        elif token.word == ")":
            if depth == other_depth:
                other = None
            depth -= 1
        elif (
            token.word not in _RESERVED
            and token.name.lower() in names
            and (_is_column(tokens, index) if depth else _is_changed_column(tokens, index))
        ):
            yield token, other


def _word(tokens: Sequence[Token], index: int) -> str:
    return tokens[index].word if 0 <= index < len(tokens) else ""


def _is_column(tokens: Sequence[Token], index: int) -> bool:
    """Whether a word in parentheses is a column."""
    if _word(tokens, index - 1) not in _BEFORE_VALUE or _word(tokens, index + 1) == ".":
        return False
    # A function, but not a column of which an index has the beginning: (name(10)).
    is_call = _word(tokens, index + 1) == "(" and tokens[index].word != ""
    return not is_call or (_word(tokens, index + 2).isdigit() and _word(tokens, index + 3) == ")")


def _is_changed_column(tokens: Sequence[Token], index: int) -> bool:
    """Whether a word outside parentheses is a column: of ALTER TABLE."""
    before = _before(tokens, index)
    if _word(tokens, before) in _BEFORE_COLUMN:
        return True
    if _word(tokens, before) == "TO":
        return _word(tokens, before - 2) == "COLUMN"
    # CHANGE has the old and the new name.
    first = _before(tokens, before)
    return _word(tokens, first) == "CHANGE" or (
        _word(tokens, first) == "COLUMN" and _word(tokens, first - 1) == "CHANGE"
    )


def _before(tokens: Sequence[Token], index: int) -> int:
    """The index of the previous token, without IF EXISTS."""
    index -= 1
    while _word(tokens, index) in ("IF", "NOT", "EXISTS"):
        index -= 1
    return index
