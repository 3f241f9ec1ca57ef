"""The base of sinks that take a change record for each row."""

from __future__ import annotations

import logging
import time
from abc import abstractmethod
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from corral.mysql.binlog.events import Change, Header, Rows, Transaction
from corral.mysql.findings import some
from corral.mysql.schema.changes import Action
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import is_hash_column
from corral.mysql.sinks.base import Sink
from corral.mysql.sinks.change_records import Envelopes, RecordEncoder
from corral.mysql.source.cascades import unlogged_effects
from corral.mysql.source.snapshot import Phase, TableState

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.mysql.binlog.events import Query
    from corral.mysql.binlog.positions import Position
    from corral.mysql.binlog.tables import Table
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.sinks.base import SinkContext
    from corral.mysql.sinks.change_records import Record

log = logging.getLogger("corral.replicator")


class RecordSink(Sink):
    """Turns rows into records. A subclass adds :meth:`write`, ``open``, ``close`` and the commits of :class:`Sink`."""

    def __init__(self, context: SinkContext) -> None:
        super().__init__(context)
        settings = context.settings
        self._server = settings.name if settings.topics is None else settings.topics.prefix
        self._encoders: dict[TableName, tuple[RecordEncoder, TableName]] = {}
        """For the last version of each table, with its name after ``rename``."""
        self._warned: set[TableName] = set()

    @abstractmethod
    def write(self, table: TableName, records: list[Record], gtid: str | None) -> None:
        """Take records for a table's name after ``rename``. They are of the snapshot if ``gtid`` is None."""

    def write_truncate(self, table: TableName, records: list[Record], gtid: str | None) -> None:
        """Take the record that says that all rows of a table are gone."""
        self.write(table, records, gtid)

    def note_dropped_database(self, database: str, cause: str) -> None:
        """Tell consumers, if the sink can, that the rows of all tables of a source database are gone."""

    def note_unlogged(self, table: TableName, cause: str, *, unless_empty: bool = False) -> None:
        """Tell consumers, if the sink can, that rows of a table may have changed without records.

        With ``unless_empty`` only if the table has had records: a dump begins with DROP TABLE IF EXISTS.
        """

    def start(self, position: Position, *, is_new: bool) -> None:
        for name in [name for name in self._snapshot.pending if not self._selection.has(name)]:
            self._snapshot.update(name, None)
        if self._settings.first_copy and self.checkpoint.patterns is not None:
            include, exclude = map(tuple, self.checkpoint.patterns)
            before = replace(self._selection, include=include, exclude=exclude)
            for name in self._source.tables(self._selection) if before != self._selection else ():
                if not before.has(name):
                    self.restart_snapshot(name)

    def wants_rows(self, name: TableName) -> bool:
        return not self._snapshot.covers(name)

    def schema(self, name: TableName) -> TableSchema | None:
        # Only MariaDB has columns and rows that must be left out.
        return self._source.cached_schema(name) if self._source.server.is_mariadb else None

    def follow_cascades(self, event: Rows, name: TableName) -> None:
        children = list(filter(self._selection.has, unlogged_effects(self._source, self._selection, event, name)))
        for child in children:
            self.note_unlogged(
                self._selection.target(child), f"a foreign key may have changed {child} when {name} changed"
            )
        if children and name not in self._warned:
            self._warned.add(name)
            log.warning(
                "a change of %s can change %s through a foreign key. The log does not show that, so no records do",
                name,
                some(children),
            )

    def write_rows(self, event: Rows, name: TableName, transaction: Transaction) -> None:
        known = self._encoders.get(name)
        if known is None or known[0].table is not event.table:
            known = self._encoders[name] = self._encoder(event.table, name), self._selection.target(name)
        encoder, target = known
        self.write(target, self._encode(encoder.records(event, transaction), target, encoder), transaction.id or None)

    def apply_ddl(self, statement: Statement, event: Query, transaction: Transaction) -> None:
        database = statement.database
        if (statement.action is Action.DROP_DATABASE or statement.replaces) and self._selection.has_database(database):
            # The binlog does not name the tables, so there are no truncate records.
            log.warning("rows have changed without records: %s", statement.text)
            self.note_dropped_database(database, f"the database {database} was dropped")
        moves = {} if _is_online_schema_change(statement.moves) else statement.moves
        emptied = [name for name in (*statement.losing_rows, *moves) if self._selection.has(name)]
        if emptied and not self._settings.truncates:
            log.warning("rows have changed without records (set truncates = true to get them): %s", statement.text)
            for name in emptied:
                cause = f"TRUNCATE, RENAME or other DDL has removed rows of {name}, and the task lacks truncates = true"
                self.note_unlogged(self._selection.target(name), cause, unless_empty=True)
        for name in emptied if self._settings.truncates else ():
            target = self._selection.target(name)
            record = Envelopes(self._server, *name).truncate(event.header, transaction)
            self.write_truncate(target, self._encode([record], target, None), transaction.id)
            if statement.action in (Action.ALTER_TABLE, Action.MOVE_PARTITION) and name not in moves:
                # The log does not tell which rows remain.
                self.restart_snapshot(name)
            for other in self._selection.sources(target):
                # With ``rename``, tables can share a topic. The record removes the rows of all of them.
                if other not in emptied and self._source.schema(other) is not None:
                    self.restart_snapshot(other)
        names = statement.tables
        if self._snapshot.pending.keys().isdisjoint(names):
            names = list(moves.values())
        for name in filter(self._selection.has, names):
            self.restart_snapshot(name)
        for name in filter(self._selection.has, statement.tables[-1:]):
            if statement.converts(self._selection.condition(name)):
                self.restart_snapshot(name)

    def write_snapshot(self, name: TableName, table: Table, rows: list[tuple[Any, ...]], position: Position) -> None:
        event = Rows(Header(int(time.time()), 0, 0, 0, 0, 0), Change.INSERT, table, rows, b"", offset=position.offset)
        self.write_rows(event, name, Transaction("", position.file))

    def end_step(self, name: TableName, state: TableState | None) -> None:
        if self.has_changes or not self._snapshot.pending:
            self.commit()

    def restart_snapshot(self, name: TableName) -> None:
        self._snapshot.interrupt([name])
        self._snapshot.update(name, TableState())

    def _encoder(self, table: Table, name: TableName) -> RecordEncoder:
        names = self._selection.column_names(name)
        columns = [str(column.name) for column in table.columns]
        hidden = self._selection.hidden_columns(name, columns)
        if self._source.server.is_mariadb and is_hash_column(columns[-1], None):
            hidden |= {column for column in columns if is_hash_column(column, self.schema(name))}
        labels = [None if column in hidden else names.get(column.lower(), column) for column in columns]
        return RecordEncoder(table, labels, self._server, self._source.decoder)

    def _encode(self, records: list[Record], name: TableName, encoder: RecordEncoder | None) -> list[Record]:
        """For a sink whose records have another format than plain JSON. Without ``encoder`` they have no rows."""
        return records


def _is_online_schema_change(moves: Mapping[TableName, TableName]) -> bool:
    """Whether gh-ost or pt-online-schema-change replaces a table with its copy, which has the same rows."""
    return len(moves) == 2 and any(
        new in moves and old.table in (f"_{new.table}_gho", f"_{new.table}_new") for old, new in moves.items()
    )


def tables_to_json(tables: Mapping[TableName, TableState]) -> dict[str, Any]:
    """The progress of a snapshot, as checkpoints store it."""
    return {
        str(name): {"state": state.phase.value, "rest": state.rest, "copied": state.copied}
        for name, state in tables.items()
    }


def tables_from_json(content: Mapping[str, Any]) -> dict[TableName, TableState]:
    """Read what :func:`tables_to_json` has made."""
    return {
        TableName(*name.split(".", 1)): TableState(Phase(state["state"]), state["rest"], state["copied"])
        for name, state in content.items()
    }
