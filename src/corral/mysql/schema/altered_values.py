"""The columns whose values an ALTER TABLE may change. The binlog has no rows for that."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final

from corral.mysql.schema.column_clauses import alter_clauses, column_changes
from corral.mysql.schema.column_types import charset_name, outer_words, read_type
from corral.mysql.schema.statement_tokens import read_tokens

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from corral.mysql.binlog.events import Session
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.charsets import Charsets
    from corral.mysql.schema.column_types import ColumnType
    from corral.mysql.schema.statement_tokens import Token
    from corral.mysql.schema.tables import TableSchema

STRICT: Final = 1 << 21 | 1 << 22
"""The bits of sql_mode for STRICT_TRANS_TABLES and STRICT_ALL_TABLES."""
_PADS_CHAR: Final = 1 << 31
_CHARSET_WORDS: Final = frozenset({"CHARSET", "CHARACTER", "COLLATE"})


class AlteredValues:
    """Judges one statement. A column counts as changed unless it is proven to keep its values."""

    def __init__(
        self, types: Mapping[str, str] | None, schema: TableSchema | None, session: Session, charsets: Charsets
    ) -> None:
        """``types`` has the definitions under which the values were read, by column name; None if unknown.

        A column that it lacks was added later, and has only NULL. ``schema`` is the table as it is now.
        """
        self._is_known = types is not None
        self._old = {name.lower(): read_type(read_tokens(text), charsets) for name, text in (types or {}).items()}
        self._old_names = set(types or ())
        self._columns = {column.name.lower(): column for column in (schema.columns if schema else ())}
        self._session = session
        self._is_strict = bool((session.sql_mode or 0) & STRICT)
        self._charsets = charsets
        self._defaulted: set[str] = set()
        """The columns in ALTER COLUMN ... SET DEFAULT, which fills one that the same statement adds."""
        self.reformatted: set[str] = set()
        """The columns whose values only get more digits, as from 1.5 to 1.50."""
        self.assumed: set[str] = set()
        """The columns that keep their values only if the statement gave them the character set that they have now.

        The source may be ahead. Then a later statement for which :func:`may_set_charset` holds has changed it.
        """

    def find(self, statement: Statement) -> set[str]:
        """The old and new column names, in lower case."""
        clauses = alter_clauses(statement)
        self._defaulted = {each[1 + (each[1].word == "COLUMN")].name.lower() for each in clauses if _sets_default(each)}
        changed = {name.lower() for clause in clauses for name in self._changed_by(clause)}
        if changed & self._old.keys() or (changed and not self._is_known):
            changed |= {name for name, column in self._columns.items() if column.is_generated}
        return changed

    def _changed_by(self, clause: list[Token]) -> Iterator[str]:
        verb, words = clause[0].word, [token.word for token in clause[1:]]
        if verb == "CONVERT" and words[0] == "TO":
            charset = charset_name(clause[3 if words[1] == "CHARSET" else 4].name)
            yield from (name for name, old in self._old.items() if not self._survives(old, charset))
            yield from (name for name, column in self._columns.items() if column.charset and not self._is_known)
        if verb == "ADD" and "PRIMARY" in words and not self._is_strict:
            named = {token.name.lower() for token in clause}
            yield from (name for name, old in self._old.items() if old.is_nullable and name in named)
        for old_name, new_name, definition, _ in column_changes(clause):
            if old_name is None:
                yield from [definition[0].name] if self._is_filled(definition) else []
            elif new_name is None:
                yield from [old_name] if not self._is_known or old_name.lower() in self._old else []
            elif not (definition and old_name == new_name and self._keeps(definition)):
                yield from (old_name, new_name)

    def _survives(self, old: ColumnType, charset: str) -> bool:
        """CONVERT TO CHARACTER SET makes room for longer text. Some servers do not convert the members of an ENUM."""
        if old.charset in ("", "binary"):
            return True
        return old.fits_charset(charset, is_strict=self._is_strict) and all(map(str.isascii, old.members))

    def _read(self, definition: Sequence[Token]) -> ColumnType:
        column = self._columns.get(definition[0].name.lower())
        # The statement need not name the character set.
        charset = (column.charset or "binary") if column else ""
        tokens = list(definition[1:])
        if tokens[0].word == "JSON" and charset != "binary":
            tokens[0] = tokens[0]._replace(word="LONGTEXT")  # MariaDB
        new = read_type(tokens, self._charsets, charset)
        if new.family == "TIMESTAMP" and not self._session.explicit_defaults_for_timestamp:
            return new._replace(is_nullable=new.is_nullable and "NULL" in outer_words(definition))
        return new

    def _is_filled(self, definition: Sequence[Token]) -> bool:
        """Whether a new column has other values than NULL."""
        words = outer_words(definition[1:])
        has_default = "DEFAULT" in words and ("DEFAULT", "NULL") not in pairwise(token.word for token in definition)
        has_default |= definition[0].name.lower() in self._defaulted
        return has_default or "AS" in words or not self._read(definition).is_nullable

    def _keeps(self, definition: Sequence[Token]) -> bool:
        name, new = definition[0].name.lower(), self._read(definition)
        old = self._old.get(name)
        if not self._is_known or "AS" in outer_words(definition):
            return False
        if old is None:
            return new.is_nullable
        if definition[0].name not in self._old_names:
            # MODIFY gives a column the letter case of the statement, and field names in records are case-sensitive.
            return False
        if old.scale != new.scale:
            self.reformatted.add(name)
        if (
            old.charset not in ("", "binary")
            and not self._is_strict
            and _CHARSET_WORDS.isdisjoint(outer_words(definition[1:]))
        ):
            self.assumed.add(name)
        is_padded = old.family == "CHAR" and (self._session.sql_mode or 0) & _PADS_CHAR
        return new.keeps(old, is_strict=self._is_strict) and not is_padded


def may_set_charset(statement: Statement) -> bool:
    """Whether an ALTER TABLE may change a character set of the table or of a column."""
    return statement.has_words(*_CHARSET_WORDS, "NATIONAL", "NCHAR", "NVARCHAR", "ASCII", "UNICODE", "JSON")


def _sets_default(clause: Sequence[Token]) -> bool:
    return clause[0].word == "ALTER" and ("SET", "DEFAULT") in pairwise(token.word for token in clause)
