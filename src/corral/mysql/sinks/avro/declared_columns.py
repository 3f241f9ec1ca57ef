"""The declarations of each table's columns at the task's position. Avro schemas need the defaults.

The binlog has them only in DDL, and the source may be ahead of the binlog. So a table is read from the source once,
then follows the DDL, and is stored with the checkpoint.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final

from corral.mysql.schema.changes import Action
from corral.mysql.schema.column_clauses import alter_clauses, column_changes, created_columns, unqualified
from corral.mysql.schema.declarations import Declaration
from corral.mysql.sinks.avro.declaration_history import End
from corral.mysql.sinks.avro.source_defaults import DeclarationReader, show_declarations

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.events import Session
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.avro.declaration_history import DeclarationHistory
    from corral.mysql.sinks.avro.source_defaults import Declarations
    from corral.mysql.source.database import Source

_DEFAULT_CLAUSES: Final = {("SET", "DEFAULT"), ("DROP", "DEFAULT")}


class DeclaredColumns:
    """Knows the declarations of the selected tables."""

    def __init__(
        self,
        source: Source,
        selection: Selection,
        known: dict[TableName, Declarations],
        store: Callable[[TableName, Declarations | None], None],
        history: DeclarationHistory,
    ) -> None:
        """``known`` has what ``store`` was given in earlier runs."""
        self._source = source
        self._selection = selection
        self._known = known
        self._store = store
        self._history = history

    def read_source(self, *, has_missed_ddl: bool) -> None:
        """Learn the tables that the task begins to copy. By their first rows, the source may have altered them."""
        for name in [name for name in self._known if has_missed_ddl or not self._selection.has(name)]:
            self._replace(name, None)
        self._history.keep_only(lambda name: not has_missed_ddl and self._selection.has(name))
        for name in self._source.tables(self._selection):
            self.of(name)

    def rewind(self, position: Position) -> None:
        """Go back to the declarations at a position."""
        for name, columns in self._history.rewind(position, is_mariadb=self._source.server.is_mariadb).items():
            self._replace(name, columns)

    def of(self, name: TableName) -> Declarations:
        """The declarations of a table. Those of an unknown one are read from the source."""
        if name not in self._known:
            self._set(name, None)
        return self._known.get(name, {})

    def forget(self, name: TableName, position: Position | None) -> None:
        """Note that the task may have missed a table's DDL after a position."""
        self._replace(name, None, None if position is None else End(position=position.to_json()))

    def follow(self, statement: Statement, session: Session, transaction: str) -> None:
        """Take what DDL declares. ``transaction`` is its id."""
        reader, end = DeclarationReader(self._source, statement.text, session), End(transaction)
        if statement.action is Action.CREATE_TABLE:
            self._create(statement, reader, end)
        elif statement.action is Action.ALTER_TABLE and statement.tables[0] in self._known:
            self._alter(statement, reader, end)
        elif statement.action is Action.ALTER_TABLE and not statement.moves:
            self.of(statement.tables[0])
            self._alter(statement, reader, end)
        elif statement.action is Action.DROP_TABLE or statement.removes_table:
            for name in statement.tables[statement.removes_table :]:
                self._replace(name, None, end)
        elif statement.action is Action.DROP_DATABASE or statement.replaces:
            for name in [name for name in self._known if name.schema == statement.database]:
                self._replace(name, None, end)
        moved = {new: self._known.get(old) for old, new in statement.moves.items()}
        for name in statement.moves:
            self._replace(name, None, end)
        for name, columns in moved.items():
            self._set(name, columns, end)

    def _create(self, statement: Statement, reader: DeclarationReader, end: End) -> None:
        name, definitions = statement.tables[0], created_columns(statement)
        # MySQL also logs IF NOT EXISTS for a table that exists.
        if statement.is_conditional and name in self._known:
            return
        if definitions is None:
            self._set(name, self._known.get(statement.mentions[1].name), end)
        else:
            self._set(name, {each[0].name.lower(): reader.read(each) for each in definitions}, end)

    def _alter(self, statement: Statement, reader: DeclarationReader, end: End) -> None:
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
                known[new] = reader.read(change.definition)
            elif old in before:
                known[new] = before[old]
        for clause in clauses:
            if clause[0].word == "ALTER" and not _DEFAULT_CLAUSES.isdisjoint(pairwise(each.word for each in clause)):
                rest = unqualified([each for each in clause[1:] if each.word not in ("COLUMN", "IF", "EXISTS")])
                column = rest[0].name.lower()
                known[column] = reader.alter_default(known.get(column, Declaration()), rest)
        self._set(name, known, end)

    def _set(self, name: TableName, columns: Declarations | None, end: End | None = None) -> None:
        """Without ``columns``, the table comes from one that the task has not followed."""
        if self._selection.has(name):
            self._replace(name, show_declarations(self._source, name) if columns is None else columns, end)

    def _replace(self, name: TableName, columns: Declarations | None, end: End | None = None) -> None:
        """Without ``columns``, the table becomes unknown. With ``end``, a rewind can undo the change."""
        if columns == self._known.get(name):
            return
        if end is not None:
            self._history.add(name, self._known.get(name), end)
        if columns is None:
            del self._known[name]
        else:
            self._known[name] = columns
        self._store(name, columns)
