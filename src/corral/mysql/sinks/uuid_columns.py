"""Which columns are MariaDB's UUID, so that records have their text. The binlog calls them BINARY(16).

The source cannot be asked for each row: it may be ahead of the binlog, and another answer would give a row another key.
So the first answer for a column is stored with the checkpoint. Only DDL in the binlog replaces it, and consumers are
told of that DDL as of any other conversion.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from corral.mysql.binlog.tables import BINARY
from corral.mysql.schema.changes import Action
from corral.mysql.schema.column_clauses import alter_clauses, column_changes, created_columns, unqualified
from corral.mysql.schema.selection import TableName
from corral.mysql.servers import text_literal

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.mysql.binlog.tables import Column, Table
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection
    from corral.mysql.schema.statement_tokens import Token
    from corral.mysql.source.database import Source

_UUID, _BYTES = "uuid", "binary(16)"
_LOOK_ALIKE: Final = (_UUID, _BYTES, "inet6")
_FIXED_STRING: Final = 254

log = logging.getLogger("corral.replicator")


class UuidColumns:
    """Knows of each column with 16 bytes whether it is a UUID."""

    def __init__(
        self,
        source: Source,
        selection: Selection,
        known: dict[TableName, dict[str, bool]],
        store: Callable[[TableName, dict[str, bool]], None],
    ) -> None:
        """``known`` has what ``store`` was given in earlier runs. The names of columns are in lower case."""
        self._source = source
        self._selection = selection
        self._known = known
        self._store = store

    def read_source(self) -> None:
        """Learn the tables that the task begins to copy. By their first rows, the source may have dropped them."""
        for name in [name for name in self._known if not self._selection.has(name)]:
            self._set(name, {})
        databases = ", ".join(map(text_literal, self._source.databases(self._selection))) or "NULL"
        found: dict[TableName, dict[str, bool]] = {}
        for row in self._source.query(
            "SELECT table_schema, table_name, column_name, column_type FROM information_schema.columns"
            f" WHERE table_schema IN ({databases}) AND column_type IN ({', '.join(map(text_literal, _LOOK_ALIKE))})"
        ):
            database, table, column, full_type = map(bytes.decode, row)
            found.setdefault(TableName(database, table), {})[column.lower()] = full_type == _UUID
        for name, columns in found.items():
            self._set(name, columns | self._known.get(name, {}))

    def has(self, name: TableName, column: str) -> bool:
        """Whether a column is known to be a UUID."""
        return self._known.get(name, {}).get(column.lower(), False)

    def mark(self, table: Table, name: TableName) -> Table:
        """A table of the binlog or of the snapshot, with the types that its records have."""
        alike = {str(column.name).lower(): column for column in table.columns if _has_16_bytes(column)}
        if not alike:
            return table
        known = dict(self._known.get(name, {}))
        for label in alike.keys() - known.keys():
            full_type = alike[label].full_type
            answer = full_type == _UUID if full_type else self._ask(name).get(label)
            if answer is None:
                log.warning(
                    "records have %s as bytes, also if it is a UUID: the binlog does not tell, and the source no longer"
                    " has the column with that type, or the task's user lacks SELECT on it",
                    f"{name}.{alike[label].name}",
                )
            known[label] = bool(answer)
        self._set(name, known)

        def marked(column: Column) -> Column:
            if _has_16_bytes(column) and known[str(column.name).lower()]:
                return replace(column, full_type=_UUID, is_uuid=True)
            return replace(column, full_type=_BYTES) if column.full_type == _UUID else column

        return replace(table, columns=tuple(map(marked, table.columns)))

    def follow(self, statement: Statement) -> None:
        """Take the types that DDL declares."""
        if statement.action is Action.CREATE_TABLE:
            self._create(statement)
        elif statement.action is Action.ALTER_TABLE:
            self._alter(statement)
        elif statement.action is Action.DROP_TABLE:
            for name in statement.tables:
                self._set(name, {})
        elif statement.action is Action.DROP_DATABASE or statement.replaces:
            for name in [name for name in self._known if name.schema == statement.database]:
                self._set(name, {})
        moved = {new: self._inherit(new, old) for old, new in statement.moves.items()}
        for name in (*statement.moves, *moved):
            self._set(name, moved.get(name, {}))

    def _create(self, statement: Statement) -> None:
        name, definitions = statement.tables[0], created_columns(statement)
        if definitions is None:
            self._set(name, self._inherit(name, statement.mentions[1].name))
        else:
            self._set(name, {each[0].name.lower(): _is_uuid(each) for each in definitions if _looks_alike(each)})

    def _alter(self, statement: Statement) -> None:
        name = statement.tables[0]
        before = self._known.get(name, {})
        changes = [change for clause in alter_clauses(statement) for change in column_changes(clause)]
        # Columns can swap their names, so all old ones go first.
        gone = {change.old.lower() for change in changes if change.old}
        known = {column: is_uuid for column, is_uuid in before.items() if column not in gone}
        for change in changes:
            old, new = (change.old or "").lower(), (change.new or "").lower()
            # If another column keeps the new name, a conditional clause has done nothing.
            if not new or (change.is_conditional and new in known):
                continue
            if change.definition and (_looks_alike(change.definition) or new in before):
                known[new] = _is_uuid(change.definition)
            elif not change.definition and old in before:
                known[new] = before[old] if old == new else self._ask(name).get(new, before[old])
        self._set(name, known)

    def _inherit(self, name: TableName, origin: TableName) -> dict[str, bool]:
        """The source counts first. What is known of ``origin`` may have been read after this statement had run."""
        return self._known.get(origin, {}) | self._ask(name) if self._selection.has(name) else {}

    def _ask(self, name: TableName) -> dict[str, bool]:
        schema = self._source.cached_schema(name)
        columns = schema.columns if schema else ()
        return {each.name.lower(): each.full_type == _UUID for each in columns if each.full_type in _LOOK_ALIKE}

    def _set(self, name: TableName, columns: dict[str, bool]) -> None:
        if columns == self._known.get(name, {}) or (columns and not self._selection.has(name)):
            return
        if columns:
            self._known[name] = columns
        else:
            del self._known[name]
        self._store(name, columns)


def _has_16_bytes(column: Column) -> bool:
    is_logged_so = (column.type, column.size, column.collation) == (_FIXED_STRING, 16, BINARY)
    return is_logged_so or column.full_type in _LOOK_ALIKE


def _looks_alike(definition: Sequence[Token]) -> bool:
    words = [token.name.lower() for token in unqualified(definition[1:])[:4]]
    return "".join(words[:1]) in _LOOK_ALIKE or "".join(words) == _BYTES


def _is_uuid(definition: Sequence[Token]) -> bool:
    return [token.name.lower() for token in unqualified(definition[1:])[:1]] == [_UUID]
