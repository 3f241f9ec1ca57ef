"""The declarations of each table's columns at the task's position. Avro schemas need the defaults.

The binlog has them only in DDL, and the source may be ahead of the binlog. So a table is read from the source once,
then follows the DDL, and is stored with the checkpoint.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, TypeAlias

import pymysql
from pymysql.constants import ER

from corral.mysql.errors import UnreachableError
from corral.mysql.schema.changes import Action
from corral.mysql.schema.column_clauses import alter_clauses, column_changes, created_columns, unqualified
from corral.mysql.schema.declarations import Declaration, read_declaration, read_default
from corral.mysql.schema.definitions import column_tokens, show_create_table

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.source.database import Source

Declarations: TypeAlias = "dict[str, Declaration]"
"""By the name of the column in lower case."""

_DEFAULT_CLAUSES: Final = {("SET", "DEFAULT"), ("DROP", "DEFAULT")}


def show_declarations(source: Source, name: TableName) -> Declarations:
    """The declarations that the source has now; empty without such a table. Raises UnreachableError."""
    try:
        text = show_create_table(source.query, name) or ""
    except pymysql.MySQLError as error:
        if error.args[0] != ER.TABLEACCESS_DENIED_ERROR:
            raise
        raise UnreachableError(
            f"the Avro schema of {name} needs the defaults of its columns: give the task's user SELECT on the table"
        ) from error
    return {column: read_declaration(text, tokens, is_shown=True) for column, tokens in column_tokens(text).items()}


class DeclaredColumns:
    """Knows the declarations of the selected tables."""

    def __init__(
        self,
        source: Source,
        selection: Selection,
        known: dict[TableName, Declarations],
        store: Callable[[TableName, Declarations | None], None],
    ) -> None:
        """``known`` has what ``store`` was given in earlier runs."""
        self._source = source
        self._selection = selection
        self._known = known
        self._store = store

    def read_source(self, *, has_missed_ddl: bool) -> None:
        """Learn the tables that the task begins to copy. By their first rows, the source may have altered them."""
        for name in [name for name in self._known if has_missed_ddl or not self._selection.has(name)]:
            self.forget(name)
        for name in self._source.tables(self._selection):
            self.of(name)

    def of(self, name: TableName) -> Declarations:
        """The declarations of a table. Those of an unknown one are read from the source."""
        if name not in self._known:
            self._set(name, show_declarations(self._source, name))
        return self._known.get(name, {})

    def forget(self, name: TableName) -> None:
        """Note that a table is gone, or that the task may have missed its DDL."""
        if self._known.pop(name, None) is not None:
            self._store(name, None)

    def follow(self, statement: Statement) -> None:
        """Take what DDL declares."""
        if statement.action is Action.CREATE_TABLE:
            self._create(statement)
        elif statement.action is Action.ALTER_TABLE and statement.tables[0] in self._known:
            self._alter(statement)
        elif statement.action is Action.ALTER_TABLE and not statement.moves:
            self.of(statement.tables[0])
            self._alter(statement)
        elif statement.action is Action.DROP_TABLE or statement.removes_table:
            for name in statement.tables[statement.removes_table :]:
                self.forget(name)
        elif statement.action is Action.DROP_DATABASE or statement.replaces:
            for name in [name for name in self._known if name.schema == statement.database]:
                self.forget(name)
        moved = {new: self._known.get(old) for old, new in statement.moves.items()}
        for name in statement.moves:
            self.forget(name)
        for name, columns in moved.items():
            self._set(name, columns)

    def _create(self, statement: Statement) -> None:
        name, definitions = statement.tables[0], created_columns(statement)
        # MySQL also logs IF NOT EXISTS for a table that exists.
        if statement.is_conditional and name in self._known:
            return
        if definitions is None:
            self._set(name, self._known.get(statement.mentions[1].name))
        else:
            self._set(name, {each[0].name.lower(): read_declaration(statement.text, each) for each in definitions})

    def _alter(self, statement: Statement) -> None:
        name, clauses = statement.tables[0], alter_clauses(statement)
        before = self._known[name]
        changes = [change for clause in clauses for change in column_changes(clause)]
        # Columns can swap their names, so all old ones go first.
        gone = {change.old.lower() for change in changes if change.old}
        known = {column: each for column, each in before.items() if column not in gone}
        for change in changes:
            old, new = (change.old or "").lower(), (change.new or "").lower()
            # If another column keeps the new name, a conditional clause has done nothing.
            if not new or (change.is_conditional and new in known):
                continue
            if change.definition:
                known[new] = read_declaration(statement.text, change.definition)
            elif old in before:
                known[new] = before[old]
        for clause in clauses:
            if clause[0].word == "ALTER" and not _DEFAULT_CLAUSES.isdisjoint(pairwise(each.word for each in clause)):
                rest = unqualified([each for each in clause[1:] if each.word not in ("COLUMN", "IF", "EXISTS")])
                column = rest[0].name.lower()
                known[column] = known.get(column, Declaration())._replace(default=read_default(statement.text, rest))
        self._set(name, known)

    def _set(self, name: TableName, columns: Declarations | None) -> None:
        """Without ``columns``, the table comes from one that the task has not followed."""
        if not self._selection.has(name):
            return
        columns = show_declarations(self._source, name) if columns is None else columns
        if columns != self._known.get(name):
            self._known[name] = columns
            self._store(name, columns)
