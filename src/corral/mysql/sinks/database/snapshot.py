"""The first copy of tables, while they change, without locks.

A table is read in pieces, in the order of its key. The log says which rows have changed since a piece was read; these
come from the log, and the others are as they were read. So at every position the target has a part of the rows that the
source had there, and a copy that was interrupted continues with the next piece.

For each piece:

1. Wait until everything that was applied can be read at the source.
2. Read the piece, and then the end of the log.
3. Apply the log up to there, and note the keys of the rows in it.
4. Insert the rows that were not noted, and store how far the copy is, in one transaction.
"""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.schema.changes import parse_statement
from corral.mysql.servers import quoted, text_literal
from corral.mysql.sinks.database.checkpoints import CopyState, TableCopy
from corral.mysql.source.chunks import PieceReader
from corral.mysql.task_errors import ReplicationError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.mysql.binlog.events import Rows
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.table_adjustments import TableAdjustments
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.chunks import Piece
    from corral.mysql.source.database import Source, TableReader

__all__ = ["FirstCopy", "Treatment"]

_RENAMING_S: Final = 1.0
"""While tables are renamed, one may be missing for a moment, and the log tells of it only afterwards."""

log = logging.getLogger("corral.replicator")


class Treatment(Enum):
    """What happens to a change of a row."""

    APPLY = "apply"
    PARTLY = "partly"
    """The table has only some of its rows yet."""
    SKIP = "skip"
    """The table is copied later."""


@dataclass(slots=True)
class _Definition:
    """A table is about to be created at the target, when the log has been applied up to ``end``."""

    name: TableName
    text: str
    end: Position
    rows: Iterator[list[tuple[Any, ...]]] | None = None
    """All rows, if the table has no key by which it could be read in pieces."""
    reader: TableReader | None = None


@dataclass(slots=True)
class _Gone:
    """Tables that the source does not have any more. The log up to ``end`` says whether they have new names."""

    names: set[TableName]
    end: Position
    seen_s: float


@dataclass(slots=True)
class _TablePiece:
    """Rows of a table that have been read."""

    name: TableName
    piece: Piece

    @property
    def end(self) -> Position:
        """How far the log must have been applied before they are inserted."""
        return self.piece.end


def _has_rows(server: Source | Target, name: TableName) -> bool:
    return bool(server.query(f"SELECT 1 FROM {quoted(*name)} LIMIT 1"))


class FirstCopy:
    """Copies the tables that are not complete yet, one after the other, and knows which tables came from the source.

    Call :meth:`advance` between transactions, and the other methods for what is in the log.
    """

    def __init__(
        self,
        source: Source,
        target: Target,
        selection: Selection,
        copies: dict[TableName, TableCopy],
        adjustments: TableAdjustments,
        report: Callable[[], None],
    ) -> None:
        """``report`` is called now and then while a step takes long."""
        self._source = source
        self._target = target
        self._selection = selection
        self._report = report
        self._copies = {name: copy for name, copy in copies.items() if copy.state is not CopyState.DONE}
        self._step: _Definition | _Gone | _TablePiece | None = None
        self._pieces = PieceReader(source)
        self._adjustments = adjustments
        self._complete = copies.keys() - self._copies.keys()
        """The source's tables that the target has in full. Only these are ever dropped or renamed there."""
        self._at_once: set[TableName] = set()
        """Tables that are read in one snapshot, because changes have interrupted their copy in pieces."""
        self.copied_rows = 0
        """Rows that were copied by this run."""

    @property
    def left(self) -> int:
        """The number of tables that are not complete."""
        return len(self._copies)

    def has(self, name: TableName) -> bool:
        """Whether a table is not complete."""
        return name in self._copies

    def is_complete(self, name: TableName) -> bool:
        """Whether the target is known to have all of a table."""
        return name in self._complete

    def tables_of(self, schema: str) -> list[TableName]:
        """The tables of a database of the source that are copied, completely or not."""
        return sorted(name for name in (*self._complete, *self._copies) if name.schema == schema)

    def treatment(self, name: TableName) -> Treatment:
        """What to do with changes of a table's rows."""
        copy = self._copies.get(name)
        if copy is None:
            return Treatment.APPLY
        return Treatment.PARTLY if copy.state is CopyState.COPYING else Treatment.SKIP

    # Which tables came from the source. A change is stored with the next commit, unless a method says otherwise.

    def reconcile(self, *, fills_empty: bool) -> None:
        """At the start of a run: compare with the settings and with the tables that the target has. This commits.

        With ``fills_empty``, an empty table that a person has prepared for a newly included one gets its first copy.
        """
        for name, copy in list(self._copies.items()):
            if not self._selection.has(name):
                self.forget(name)
            elif copy.state is CopyState.CREATING:
                self._drop(name)
        candidates = [name for name in self._source.tables(self._selection) if name not in self._copies]
        targets = {name: self._selection.target(name) for name in (*self._complete, *candidates)}
        existing = self._target.existing(targets.values())
        for name in [name for name in self._complete if targets[name] not in existing or not self._selection.has(name)]:
            self.forget(name)
        for name in candidates:
            if targets[name] not in existing or name in self._complete:
                continue
            if fills_empty and not _has_rows(self._target, targets[name]) and _has_rows(self._source, name):
                self.add(name)
            else:
                self.adopt(name)
        self._target.commit()
        self._adjustments.adjust_all(self._complete)

    def adopt(self, name: TableName) -> None:
        """Register a table that the target has, unless another table of the source has made it."""
        target = self._selection.target(name)
        if not any(self.has(each) or self.is_complete(each) for each in self._selection.sources(target)):
            schema = self._target.schema(target)
            if schema is not None and schema.is_table:
                self.register(name)

    def register(self, name: TableName) -> None:
        """Note that the target has all of a table."""
        self._note(name, TableCopy(CopyState.DONE))

    def add(self, name: TableName) -> None:
        """Copy one more table."""
        if name not in self._copies:
            self._note(name, TableCopy())

    def forget(self, name: TableName) -> None:
        """Note that a table is gone."""
        self._note(name, None)

    def discard(self, name: TableName) -> None:
        """Drop a table at the target, and copy it again if the source has it. This commits."""
        self._store(name, TableCopy(CopyState.CREATING))
        # Its changes are skipped from now on, so its old rows would block deletes in its parents.
        self._drop(name)

    def restart(self, name: TableName, reason: str) -> None:
        """As :meth:`discard`, within a transaction."""
        log.warning("%s is copied again, because %s", name, reason)
        self._interrupt([name])
        self._at_once.add(name)
        self._target.delete_all(self._selection.target(name))
        self._note(name, TableCopy(CopyState.CREATING))

    # What is in the log

    def note(self, event: Rows, name: TableName) -> None:
        """Note changed rows: what was read of them may be old."""
        step = self._step
        if isinstance(step, _TablePiece) and name == step.name:
            writer = self._target.writer(event.table, self._selection.target(name))
            for before, after in event.images:
                step.piece.changed.update(writer.key(row) for row in (before, after) if row is not None)

    def note_cascade(self, name: TableName) -> None:
        """Note that a foreign key may have changed rows that the log does not name."""
        if isinstance(self._step, _TablePiece) and name == self._step.name:
            # Read the piece again, with less time for others to change something.
            self._step = None
            self._pieces.shrink()

    def note_schema_change(self, names: list[TableName]) -> None:
        """Begin tables again that change while they are copied. There must be no open transaction."""
        self._interrupt(names)
        for name in names:
            copy = self._copies.get(name)
            if copy is not None and copy.state is CopyState.COPYING:
                log.info("%s has changed while it was copied: its copy begins again", name)
                self.discard(name)
            elif copy is not None and copy.state is CopyState.CREATING:
                # Another table may get its name.
                self._drop(name)

    def _interrupt(self, names: list[TableName]) -> None:
        step = self._step
        if step is not None and not (step.names if isinstance(step, _Gone) else {step.name}).isdisjoint(names):
            self._step = None

    def create_sequences(self, statement: Statement) -> None:
        """Create the sequences that the defaults of a table name. Their state is not copied."""
        for name in {each.name for each in statement.mentions if each.is_sequence}:
            target = self._selection.target(name)
            if self._target.server.is_mariadb and self._target.schema(target) is None:
                options = ""
                if self._source.is_sequence(name):
                    ((_, text),) = self._source.query(f"SHOW CREATE SEQUENCE {quoted(*name)}")
                    options = text.decode().rpartition("`")[2]
                self._create_database(name)
                self._target.change_schema(f"CREATE SEQUENCE {quoted(*target)}{options}")

    # Steps

    def is_due(self, position: Position) -> bool:
        """Whether :meth:`advance` must be called before the log is applied any further."""
        return self._step is not None and position.place >= self._step.end.place

    def advance(self, position: Position) -> bool:
        """Do the next step if the log has been applied far enough. Returns whether there may be another one at once.

        ``position`` is what was committed last.
        """
        if not self._copies:
            return False
        step = self._step
        if step is None:
            return self._begin_step(position)
        if not self.is_due(position):
            return False
        self._step = None
        if isinstance(step, _Gone):
            if time.monotonic() - step.seen_s < _RENAMING_S:
                self._step = _Gone(step.names, self._source.position(), step.seen_s)
                return False
            if step.names.isdisjoint(self._source.tables(self._selection)):
                for name in step.names:
                    if self._copies[name].state is CopyState.CREATING:
                        self._drop(name)
                    self._store(name, None)
        elif isinstance(step, _Definition):
            self._create(step)
        else:
            self._insert(step)
        return True

    def _begin_step(self, position: Position) -> bool:
        name = next((name for name, copy in self._copies.items() if copy.state is CopyState.COPYING), None)
        if name is None:
            return self._begin_table()
        schema = self._source.schema(name)
        if schema is None or not schema.key:
            # The log will tell what has happened to the table.
            return False
        if not self._source.shows_all_before(position):
            return False
        self._step = _TablePiece(name, self._pieces.read(schema, self._copies[name].rest))
        return True

    def _begin_table(self) -> bool:
        """Choose the next table: one whose parents are complete."""
        name = next((name for name in self._source.tables(self._selection) if name in self._copies), None)
        if name is None:
            self._step = _Gone(set(self._copies), self._source.position(), time.monotonic())
            return True
        schema = self._source.schema(name)
        text = None if schema is None else self._source.definition(schema)
        if text is None or schema is None:
            # It is gone since. The next attempt does not find it.
            return False
        if schema.key and name not in self._at_once:
            self._step = _Definition(name, text, self._source.position())
        else:
            if not schema.key:
                log.warning("%s has no key: it is copied at once, and each change of it reads the whole table", name)
            end, reader, rows = self._source.read_whole(schema)
            self._step = _Definition(name, text, end, rows, reader)
        return True

    def _drop(self, name: TableName) -> None:
        target = self._selection.target(name)
        if self._target.schema(target) is not None:
            self._target.change_schema(f"DROP TABLE IF EXISTS {quoted(*target)}")

    def _create_database(self, name: TableName) -> None:
        """Create the database of a table that the settings have included later, or have moved."""
        database = self._selection.target(name).schema
        where = f"FROM information_schema.schemata WHERE schema_name = {text_literal(database)}"
        if not self._target.query(f"SELECT 1 {where}"):
            collation = self._source.databases(self._selection).get(name.schema)
            options = f" COLLATE {collation}" if collation else ""
            self._target.change_schema(f"CREATE DATABASE IF NOT EXISTS {quoted(database)}{options}")

    def _create(self, step: _Definition) -> None:
        """Create the table at the target. From now on changes are applied to it."""
        name = self._selection.target(step.name)
        if self._copies[step.name].state is CopyState.CREATING:
            self._drop(step.name)
        if self._target.schema(name) is not None:
            if _has_rows(self._target, name):
                raise ReplicationError(f"the target has rows in {name}: empty the table, or set first_copy = false")
        else:
            self._store(step.name, TableCopy(CopyState.CREATING))
            statement = parse_statement(step.text, step.name.schema)
            try:
                self._create_database(step.name)
                self.create_sequences(statement)
                self._target.change_schema(statement.with_names(self._selection.target, self._selection.column_names))
            except ReplicationError:
                # A person may create it in another way. That table must not be taken for a part of this attempt.
                self._store(step.name, TableCopy())
                raise
        self._adjustments.adjust(step.name)
        log.info("copying %s", step.name)
        if step.rows is None or step.reader is None:
            self._store(step.name, TableCopy(CopyState.COPYING))
            return
        count = 0
        for rows in step.rows:
            self._target.insert_copied(step.reader.table, name, rows)
            count += len(rows)
            self.copied_rows += len(rows)
            self._report()
        self._store(step.name, TableCopy(CopyState.DONE, None, count))

    def _insert(self, step: _TablePiece) -> None:
        piece = step.piece
        name = self._selection.target(step.name)
        writer = self._target.writer(piece.reader.table, name)
        rows = [row for row in piece.rows if writer.key(row) not in piece.changed] if piece.changed else piece.rows
        self._target.insert_copied(piece.reader.table, name, rows)
        self.copied_rows += len(rows)
        copied = self._copies[step.name].copied + len(piece.rows)
        if piece.is_last:
            self._store(step.name, TableCopy(CopyState.DONE, None, copied))
        else:
            self._store(step.name, TableCopy(CopyState.COPYING, piece.reader.rest_after(piece.rows[-1]), copied))

    def _note(self, name: TableName, copy: TableCopy | None) -> None:
        self._complete.discard(name)
        if copy is not None and copy.state is not CopyState.DONE:
            self._copies[name] = copy
        else:
            self._copies.pop(name, None)
            if copy is not None:
                self._complete.add(name)
        self._target.store_copy(name, copy)

    def _store(self, name: TableName, copy: TableCopy | None) -> None:
        """Commit the rows that were copied, and how far the copy is. The next step may come before the end of that."""
        self._note(name, copy)
        if copy is not None and copy.state is CopyState.DONE:
            log.info("%s is copied: %d rows", name, copy.copied)
        if copy is not None and copy.state is CopyState.COPYING:
            self._target.commit_soon()
        else:
            self._target.commit()
