"""Which tables of the target came from the source, and how far their snapshots are."""

from __future__ import annotations

import logging
from enum import Enum
from typing import TYPE_CHECKING, Final

from corral.mysql.binlog.tables import Kind
from corral.mysql.errors import ReplicationError
from corral.mysql.schema.changes import parse_statement
from corral.mysql.servers import quoted, text_literal
from corral.mysql.sinks.database.checkpoints import selection_of
from corral.mysql.sinks.database.implied_clauses import ImpliedClauses
from corral.mysql.sinks.database.row_statements import hidden_value
from corral.mysql.source.snapshot import Phase, TableState

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.table_adjustments import TableAdjustments
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source
    from corral.mysql.source.snapshot import Snapshot

_SAMPLE_ROWS: Final = 10_000
"""So that the search for hidden values does not hold up the start of a task."""

log = logging.getLogger("corral.replicator")


class Treatment(Enum):
    """What happens to a change of a row."""

    APPLY = "apply"
    PARTLY = "partly"
    """The table has only some of its rows yet."""
    SKIP = "skip"
    """The table is copied later."""


def _has_rows(server: Source | Target, name: TableName) -> bool:
    return bool(server.query(f"SELECT 1 FROM {quoted(*name)} LIMIT 1"))


class CopiedTables:
    """Creates and drops tables for the snapshot, and stores each table's state at the target."""

    def __init__(
        self, source: Source, target: Target, selection: Selection, snapshot: Snapshot, adjustments: TableAdjustments
    ) -> None:
        self._source = source
        self._target = target
        self._selection = selection
        self._snapshot = snapshot
        self._pending = snapshot.pending
        self._adjustments = adjustments
        self._implied = ImpliedClauses(source, target, selection)
        self._complete: set[TableName] = set()
        """The source's tables that the target has in full. Only these are ever dropped or renamed there."""

    def load(self, states: Mapping[TableName, TableState]) -> None:
        """Take the complete tables from a checkpoint."""
        self._complete = {name for name, state in states.items() if state.phase is Phase.DONE}

    def store_pending(self) -> None:
        """Commit the pending tables of a new task."""
        for name, state in self._pending.items():
            self._target.store_table(name, state)
        self._target.commit()

    def has(self, name: TableName) -> bool:
        """Whether a table is not complete."""
        return name in self._pending

    def is_complete(self, name: TableName) -> bool:
        """Whether the target is known to have all of a table."""
        return name in self._complete

    def origins(self) -> dict[TableName, list[TableName]]:
        """The tables of the source that are copied, completely or not, by their names at the target."""
        found: dict[TableName, list[TableName]] = {}
        for name in (*self._complete, *self._pending):
            found.setdefault(self._selection.target(name), []).append(name)
        return found

    def tables_of(self, schema: str) -> list[TableName]:
        """The tables of a database of the source that are copied, completely or not."""
        return sorted(name for name in (*self._complete, *self._pending) if name.schema == schema)

    def treatment(self, name: TableName) -> Treatment:
        """What to do with changes of a table's rows."""
        state = self._pending.get(name)
        if state is None:
            return Treatment.APPLY
        return Treatment.PARTLY if state.phase is Phase.COPYING else Treatment.SKIP

    # Which tables came from the source. A change is stored with the next commit, unless a method says otherwise.

    def reconcile(self, patterns: list[list[str]], *, fills_empty: bool) -> None:
        """At the start of a run: compare with the settings and with the tables that the target has. This commits.

        With ``fills_empty``, an empty table that a person has prepared for a newly included one gets a snapshot, and
        so does a table with other hidden columns. Raises ReplicationError for a newly included table that has rows.
        """
        for name, state in list(self._pending.items()):
            if not self._selection.has(name):
                self.forget(name)
            elif state.phase is Phase.CREATING:
                self.drop(name)
        candidates = [name for name in self._source.tables(self._selection) if name not in self._pending]
        targets = {name: self._selection.target(name) for name in (*self._complete, *candidates)}
        existing = self._target.existing(targets.values())
        for name in [name for name in self._complete if targets[name] not in existing or not self._selection.has(name)]:
            self.forget(name)
        stored = self._target.stored_patterns() if fills_empty else None
        before = selection_of(stored) if stored else self._selection
        for name in candidates:
            if targets[name] not in existing or name in self._complete:
                continue
            if not fills_empty:
                self.adopt(name)
            elif not _has_rows(self._target, targets[name]):
                (self.add if _has_rows(self._source, name) else self.adopt)(name)
            elif before.has(name):
                self.adopt(name)
            else:
                # It has missed the changes up to now.
                raise ReplicationError(
                    f"{name} is newly included, and the target has rows in {targets[name]}: drop or empty the table,"
                    " or start the task once with first_copy = false if both sides are the same now"
                )
        if before.hidden != self._selection.hidden:
            self._discard_with_other_hidden_columns(before)
        elif fills_empty and not stored:
            self._warn_of_hidden_values()
        self._target.store_patterns(patterns)
        self._target.commit()
        self._adjustments.adjust_all(self._complete)

    def _discard_with_other_hidden_columns(self, before: Selection) -> None:
        begun = [name for name, state in self._pending.items() if state.phase is Phase.COPYING]
        for name in sorted((*self._complete, *begun)):
            columns = self.columns(name)
            if before.hidden_columns(name, columns) != self._selection.hidden_columns(name, columns):
                self.refuse_shared_snapshot(name, "other columns are hidden")
                log.warning("%s is copied again, because other columns are hidden", name)
                self.discard(name)

    def _warn_of_hidden_values(self) -> None:
        """The first release has not stored ``hide``. The values may be the target's own, so they are left there."""
        for name in sorted(filter(self._selection.hidden_patterns, self._complete)):
            table = self._selection.target(name)
            schema, columns = self._target.tables.schema(table), self.columns(name)
            hidden = self._selection.hidden_columns(name, columns)
            for source_name, column in zip(columns, schema.columns if schema else (), strict=True):
                if source_name not in hidden or column.is_generated:
                    continue
                first_rows = f"SELECT {quoted(column.name)} AS v FROM {quoted(*table)} LIMIT {_SAMPLE_ROWS}"
                empty = hidden_value(column).decode()
                # With text, a column of JSON would be compared as a JSON string.
                value = "CAST(v AS CHAR)" if column.kind is Kind.JSON else "v"
                # These types have no empty value.
                has_value = (
                    "v IS NOT NULL" if column.kind in (Kind.GEOMETRY, Kind.VECTOR) else f"NOT {value} <=> {empty}"
                )
                if self._target.query(f"SELECT 1 FROM ({first_rows}) t WHERE {has_value} LIMIT 1"):
                    log.warning(
                        "%s.%s is hidden, but the target has values in it: unless they are its own, take a new snapshot"
                        " of the table with"
                        " `corral replicator task snapshot TASK DATABASE.TABLE --zookeeper HOST:PORT`",
                        name,
                        source_name,
                    )

    def columns(self, name: TableName) -> list[str]:
        """The columns that a table has at the task's position, by their names at the source."""
        schema = self._target.tables.schema(self._selection.target(name))
        old_names = {new: old for old, new in self._selection.column_names(name).items()}
        return [old_names.get(column.name, column.name) for column in schema.columns] if schema else []

    def adopt(self, name: TableName) -> None:
        """Register a table that the target has, unless another table of the source has made it."""
        target = self._selection.target(name)
        if not any(self.has(each) or self.is_complete(each) for each in self._selection.sources(target)):
            schema = self._target.tables.schema(target)
            if schema is not None and schema.is_table:
                self.register(name)

    def register(self, name: TableName) -> None:
        """Note that the target has all of a table."""
        self._note(name, TableState(Phase.DONE))

    def add(self, name: TableName) -> None:
        """Copy one more table."""
        if name not in self._pending:
            self._note(name, TableState())

    def forget(self, name: TableName) -> None:
        """Note that a table is gone."""
        self._note(name, None)

    def discard(self, name: TableName) -> None:
        """Drop a table at the target, and copy it again if the source has it. This commits."""
        self.store(name, TableState(Phase.CREATING))
        # Its changes are skipped from now on, so its old rows would block deletes in its parents.
        self.drop(name)

    def restart(self, name: TableName, reason: str) -> None:
        """As :meth:`discard`, within a transaction."""
        self.refuse_shared_snapshot(name, reason)
        log.warning("%s is copied again, because %s", name, reason)
        self._snapshot.interrupt([name])
        self._snapshot.unchunked.add(name)
        self._target.delete_all(self._selection.target(name))
        self._note(name, TableState(Phase.CREATING))

    def refuse_shared_snapshot(self, name: TableName, reason: str) -> None:
        """Raises ReplicationError if other tables have rows in the same copy, which a snapshot would remove."""
        target = self._selection.target(name)
        for other in self._source.sharing(self._selection, name):
            raise ReplicationError(
                f"{name} needs a new snapshot, because {reason}. That would remove the rows of {other} from {target}:"
                " make the change there, `task skip` the transaction if there is one, and run"
                " `corral replicator verify --repair TASKS`"
            )

    # What is in the binlog

    def note_cascade(self, name: TableName, *, is_update: bool) -> None:
        """See :meth:`Snapshot.note_cascade`."""
        self._snapshot.note_cascade(name)
        if is_update and self._snapshot.may_lose_rows(name):
            self.restart(name, "a foreign key may have changed its key during the snapshot")

    def note_ddl(self, names: list[TableName]) -> None:
        """Begin tables again that change while they are copied. There must be no open transaction."""
        self._snapshot.interrupt(names)
        for name in names:
            state = self._pending.get(name)
            if state is not None and state.phase is Phase.COPYING:
                log.info("%s has changed during its snapshot, which begins again", name)
                self.discard(name)
            elif state is not None and state.phase is Phase.CREATING:
                # Another table may get its name.
                self.drop(name)

    def create_sequences(self, statement: Statement) -> None:
        """Create the sequences that the defaults of a table name. Their state is not copied."""
        for name in {each.name for each in statement.mentions if each.is_sequence}:
            target = self._selection.target(name)
            if self._target.server.is_mariadb and self._target.tables.schema(target) is None:
                options = ""
                if self._source.is_sequence(name):
                    ((_, text),) = self._source.query(f"SHOW CREATE SEQUENCE {quoted(*name)}")
                    options = text.decode().rpartition("`")[2]
                self.create_database(name)
                self._target.change_schema(f"CREATE SEQUENCE {quoted(*target)}{options}")

    # Tables at the target

    def drop(self, name: TableName) -> None:
        """Drop a table at the target, if it is there."""
        target = self._selection.target(name)
        if self._target.tables.schema(target) is not None:
            self._target.change_schema(f"DROP TABLE IF EXISTS {quoted(*target)}")

    def create_database(self, name: TableName) -> None:
        """Create the database of a table that the settings have included later, or have moved."""
        database = self._selection.target(name).schema
        where = f"FROM information_schema.schemata WHERE schema_name = {text_literal(database)}"
        if not self._target.query(f"SELECT 1 {where}"):
            collation = self._source.databases(self._selection).get(name.schema)
            options = f" COLLATE {collation}" if collation else ""
            self._target.change_schema(f"CREATE DATABASE IF NOT EXISTS {quoted(database)}{options}")

    def create(self, name: TableName, definition: str) -> None:
        """Create the table at the target. From now on changes are applied to it."""
        target = self._selection.target(name)
        if self._pending[name].phase is Phase.CREATING:
            self.drop(name)
        if self._target.tables.schema(target) is not None:
            if _has_rows(self._target, target):
                raise ReplicationError(f"the target has rows in {target}: empty the table, or set first_copy = false")
            self._target.tables.refuse_other_types(self._source, name)
        else:
            self.store(name, TableState(Phase.CREATING))
            statement = parse_statement(definition, name.schema)
            try:
                self.create_database(name)
                self.create_sequences(statement)
                self._target.change_schema(self._implied.for_table(statement))
            except ReplicationError:
                # A person may create it in another way. That table must not be taken for a part of this attempt.
                self.store(name, TableState())
                raise
        self._adjustments.adjust(name)
        log.info("the snapshot of %s begins", name)

    def _note(self, name: TableName, state: TableState | None) -> None:
        self._complete.discard(name)
        if state is not None and state.phase is Phase.DONE:
            self._complete.add(name)
        self._snapshot.update(name, state)
        self._target.store_table(name, state)

    def store(self, name: TableName, state: TableState | None) -> None:
        """Commit a table's state with the rows before it. The next chunk is read while one is committed."""
        self._note(name, state)
        if state is not None and state.phase is Phase.COPYING:
            self._target.commit_soon()
        else:
            self._target.commit()
