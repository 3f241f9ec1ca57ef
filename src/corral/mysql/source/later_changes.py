"""Schema changes that are in the log, but ahead of the task."""

from __future__ import annotations

import logging
import re
from typing import TYPE_CHECKING, Final

import pymysql
from pymysql.converters import escape_string

from corral.mysql.schema.changes import Action, parse_statement
from corral.mysql.schema.statement_tokens import ANSI_QUOTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.foreign_keys import ForeignKey
    from corral.mysql.schema.selection import TableName
    from corral.mysql.source.database import Source

_EVENTS_PER_QUERY: Final = 2000
_CANNOT_SHOW: Final = 1220
"""As for an event above max_allowed_packet."""
_OF_KEYS: Final = re.compile(rb"\b(?:REFERENCES|RENAME|CHANGE)\b", re.IGNORECASE)
_SHOWN: Final = re.compile(r"(?:use ([`\"]?)(.*?)\1; )?(?:set [@\w]+=\d(?:, [@\w]+=\d)*; )?(.*)", re.DOTALL)
"""Before a statement, servers show its database, and MariaDB also settings such as foreign_key_checks=0."""

log = logging.getLogger("corral.replicator")


class LaterChanges:
    """Reads ahead in the source's log, each part of it once."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._read_to = 0, 0
        self._statements: list[tuple[tuple[int, int], Statement]] = []
        """Those that may add a foreign key or rename what it names, with their places in the log."""

    def may_add(self, key: ForeignKey, position: Position) -> bool:
        """Whether the log after a position explains a foreign key that the source has now."""
        self._statements = [each for each in self._statements if each[0] >= position.place]
        if self._is_explained(key):
            return True
        try:
            return any(self._is_explained(key) for _ in self._read(position))
        except pymysql.MySQLError as error:
            if error.args[0] != _CANNOT_SHOW:
                raise
            log.warning("whether the log adds the foreign key %s later is unknown: %s", key.name, error.args[1])
            return False

    def _is_explained(self, key: ForeignKey) -> bool:
        statements = [statement for _, statement in self._statements]
        if any(
            each.action is Action.UNKNOWN or {key.child, key.parent} & {*each.moves.values()} for each in statements
        ):
            return True
        own = [each for each in statements if key.child in each.tables]
        renamed = {new.lower() for each in own for _, new in each.renamed_columns}
        return any(
            parent == key.parent and key.columns <= columns | renamed
            for each in own
            for parent, columns in _references(each)
        )

    def _read(self, position: Position) -> Iterator[None]:
        """Yields whenever it has found more statements."""
        self._read_to = max(self._read_to, position.place)
        for file, size in self._source.log_files().items():
            number = int(file.rpartition(".")[2])
            self._read_to = max(self._read_to, (number, 4))
            while self._read_to < (number, size):
                where = f"IN '{escape_string(file)}' FROM {self._read_to[1]}"
                rows = self._source.query(f"SHOW BINLOG EVENTS {where} LIMIT {_EVENTS_PER_QUERY}")
                # From MariaDB 11.4 on, the end of an event within a transaction is 0. Then it is read again.
                if not rows or (len(rows) == 1 and not int(rows[0][4])):
                    break
                found = [
                    ((number, int(start)), statement)
                    for _, start, kind, _, _, shown in rows
                    if kind.startswith(b"Query") and _OF_KEYS.search(shown)
                    for statement in self._parse(shown)
                ]
                self._statements += found
                # The end of an event has only 32 bits.
                start, end = int(rows[-1][1]), int(rows[-1][4])
                self._read_to = number, start + ((end - start) % 2**32 if end else 0)
                if found:
                    yield

    def _parse(self, shown: bytes) -> Iterator[Statement]:
        """The server shows neither the character set of a statement nor its sql_mode."""
        match = _SHOWN.fullmatch(shown.decode(errors="replace"))
        assert match is not None
        quote, schema, text = match.groups("")
        schema = schema.replace(quote * 2, quote)
        statement = parse_statement(text, schema, ANSI_QUOTES, folds_names=self._source.folds_names)
        if any("\ufffd" in str(each.name) for each in statement.mentions):
            statement.action = Action.UNKNOWN
        if statement.action not in (Action.DATA, Action.OTHER):
            yield statement


def _references(statement: Statement) -> Iterator[tuple[TableName, set[str]]]:
    """The parent of each foreign key of a statement, and names among which are the columns of the child."""
    parents = {each.start: each.name for each in statement.mentions if each.is_reference}
    names: set[str] = set()
    for token in statement.tokens:
        if token.start in parents:
            yield parents[token.start], names
        if token.start in parents or token.word == "FOREIGN":
            names = set()
        names.add(token.name.lower())
