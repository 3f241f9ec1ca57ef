"""The base of sinks that take a change record for each row."""

from __future__ import annotations

import logging
import time
from abc import abstractmethod
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from corral.mysql.binlog.events import Change, Header, Rows
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import is_hash_column
from corral.mysql.sinks.base import Sink
from corral.mysql.sinks.change_records import change_records, column_labels
from corral.mysql.source.snapshot import Phase, TableState

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from corral.mysql.binlog.events import Query
    from corral.mysql.binlog.positions import Position
    from corral.mysql.binlog.tables import Table
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.sinks.change_records import Record

log = logging.getLogger("corral.replicator")


class RecordSink(Sink):
    """Turns rows into records. A subclass adds :meth:`write`, ``open``, ``close`` and the commits of :class:`Sink`."""

    @abstractmethod
    def write(self, table: TableName, records: Iterable[Record], gtid: str | None) -> None:
        """Take records for a table's name after ``rename``. They are of the snapshot if ``gtid`` is None."""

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

    def write_rows(self, event: Rows, name: TableName, gtid: str, file: str) -> None:
        self._write(event, name, gtid, file)

    def apply_ddl(self, statement: Statement, event: Query, gtid: str) -> None:
        if statement.has_words("TRUNCATE", "EXCHANGE") or (
            statement.has_words("DROP") and statement.has_words("PARTITION")
        ):
            log.warning("rows may have changed without records: %s", statement.text)
        names, moves = statement.tables, statement.moves
        if self._snapshot.pending.keys().isdisjoint(names):
            # A table that replaces a selected one is the result of an online schema change, and has the same rows.
            names = [new for old, new in moves.items() if not self._selection.has(old) and new not in moves]
        for name in filter(self._selection.has, names):
            self.restart_snapshot(name)

    def write_snapshot(self, name: TableName, table: Table, rows: list[tuple[Any, ...]], position: Position) -> None:
        header = Header(int(time.time()), 0, 0, 0, position.offset, 0)
        self._write(Rows(header, Change.INSERT, table, rows, b""), name, None, position.file)

    def end_step(self, name: TableName, state: TableState | None) -> None:
        if self.has_changes or not self._snapshot.pending:
            self.commit()

    def restart_snapshot(self, name: TableName) -> None:
        self._snapshot.interrupt([name])
        self._snapshot.update(name, TableState())

    def _write(self, event: Rows, name: TableName, gtid: str | None, file: str) -> None:
        settings, names, target = self._settings, self._selection.column_names(name), self._selection.target(name)
        columns = [str(column.name) for column in event.table.columns]
        hidden = self._selection.hidden_columns(name, columns)
        if self._source.server.is_mariadb and is_hash_column(columns[-1], None):
            hidden |= {column for column in columns if is_hash_column(column, self.schema(name))}
        records = change_records(
            event,
            {"name": settings.name if settings.topics is None else settings.topics.prefix, "gtid": gtid, "file": file},
            self._source.decode,
            is_snapshot=gtid is None,
            hidden=hidden,
            names=names,
        )
        self.write(target, self._encode(records, target, event.table, column_labels(event.table, hidden, names)), gtid)

    def _encode(
        self, records: Iterable[Record], name: TableName, table: Table, labels: list[str | None]
    ) -> Iterable[Record]:
        """For a sink whose records have another format than plain JSON."""
        return records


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
