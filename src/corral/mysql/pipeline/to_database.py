"""From the events of the source to the target."""

from __future__ import annotations

import logging
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from corral.mysql.binlog.events import Change, Heartbeat, Query, Rows, TransactionStart
from corral.mysql.binlog.tracker import Tracker
from corral.mysql.pipeline.status import Reporter, Status
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import add_names
from corral.mysql.servers import quoted
from corral.mysql.sinks.database.added_tables import Newcomers
from corral.mysql.sinks.database.cascades import Cascades
from corral.mysql.sinks.database.checkpoints import TableCopy
from corral.mysql.sinks.database.loop_prevention import Echoes
from corral.mysql.sinks.database.schema_applier import SchemaApplier
from corral.mysql.sinks.database.snapshot import FirstCopy, Treatment
from corral.mysql.sinks.database.table_adjustments import TableAdjustments
from corral.mysql.source.history import without_history
from corral.mysql.source.logged_statements import LoggedStatements
from corral.mysql.task_errors import ReplicationError

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.events import Event
    from corral.mysql.binlog.positions import Position
    from corral.mysql.binlog.tables import Table
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.database.checkpoints import Progress
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source

__all__ = ["Pipeline", "Status"]

_RENAMING_S: Final = 0.1
_STORE_S: Final = 1.0
"""How often a position without changes is stored."""

log = logging.getLogger("corral.replicator")


class Pipeline:
    """Applies what comes from the source, and copies tables between transactions.

    Args:
        settings: the task.
        source: for questions.
        target: of which this run has taken over the task.
        progress: where the task was stopped.
        start: continue here instead.
        report: is called about once a second.
        skips: leave out the next transaction that changes something.
    """

    def __init__(
        self,
        settings: TaskSettings,
        source: Source,
        target: Target,
        progress: Progress,
        start: Position | None,
        report: Callable[[Status], None],
        *,
        skips: bool = False,
    ) -> None:
        self._selection = settings.selection
        self._targets: dict[TableName, TableName | None] = {}
        """The names at the target, as far as tables have changed; None for those that are not copied."""
        self._source = source
        self._target = target
        self.reporter = Reporter(report, self._status)
        if start is None and progress.position is None:
            start = self._begin(progress, settings)
        position = start or progress.position
        assert position is not None
        source.check_log(position)
        self._log_kept_s = source.log_kept_s()
        target.position = position
        adjustments = TableAdjustments(target, self._selection, is_two_way=settings.two_way)
        self._copy = FirstCopy(source, target, self._selection, progress.copies, adjustments, self.reporter.tick)
        # With two ways, a table may be missing because its end is on the way to the source.
        has_newcomers = settings.first_copy and not settings.two_way
        if target.pending is None or not target.pending.gtid:
            # Otherwise the tables must stay as they are: they tell whether the last schema change was made.
            self._copy.reconcile(fills_empty=has_newcomers)
        self._newcomers = Newcomers(source, target, self._selection) if has_newcomers else None
        self._statements = LoggedStatements(source, self._selection)
        self._schemas = SchemaApplier(
            source, target, self._selection, self._copy, adjustments, is_two_way=settings.two_way
        )
        self._cascades = Cascades(source, target, self._selection, self._copy, is_two_way=settings.two_way)
        self._tracker = Tracker(position, source.server)
        self._echoes = Echoes(target.server.identity, position.announced, self._selection)
        self._skips = skips
        self._is_skipping = False
        self._stored = 0.0
        self._changed_rows = 0

    def _begin(self, progress: Progress, settings: TaskSettings) -> Position:
        """The first start of the task."""
        tables = None
        while tables != (tables := self._source.tables(self._selection)):
            # A table that is renamed at this moment would be missing, or have a name that the log does not know yet.
            time.sleep(_RENAMING_S)
            position = self._source.settled_position() if settings.two_way else self._source.position()
        self._target.position = position
        for schema, collation in self._source.databases(self._selection).items():
            database = quoted(self._selection.target_database(schema))
            self._target.change_schema(f"CREATE DATABASE IF NOT EXISTS {database} COLLATE {collation}")
        if settings.first_copy:
            progress.copies = {name: TableCopy() for name in tables}
            for name, copy in progress.copies.items():
                self._target.store_copy(name, copy)
        self._target.commit()
        return position

    def describe(self, table: Table) -> None:
        """Complete a table of a log without names. The target has the same columns at the same position."""
        name = TableName(table.schema, table.name)
        if not self._selection.has(name) or self._copy.treatment(name) is Treatment.SKIP:
            return
        schema = self._target.schema(self._selection.target(name))
        if schema is None and (self._newcomers is not None or self._source.is_sequence(name)):
            # Its rows are left out. A table is copied as a whole.
            return
        if schema is None:
            raise ReplicationError(f"the target has no table {self._selection.target(name)}")
        try:
            add_names(table, schema)
        except ValueError as error:
            raise ReplicationError(
                f"{name} is not the same on both sides ({error}): set binlog_row_metadata=FULL at the source"
            ) from error
        # The target may have other names.
        old_names = {new: old for old, new in self._selection.column_names(name).items()}
        for column in table.columns:
            column.name = old_names.get(str(column.name), column.name)

    def handle(self, event: Event, *, has_more: bool) -> None:
        """Apply an event. ``has_more`` tells that the next one has arrived: then the commit can wait for it."""
        for each in self._echoes.follow(event):
            self._apply(each, has_more=has_more)
            if each is not event:
                # The echo of a schema change that was made at the target first.
                self._source.forget_schemas()
                self._target.forget_schemas()
                self._copy.reconcile(fills_empty=False)

    def _apply(self, event: Event, *, has_more: bool) -> None:
        tracker = self._tracker
        is_end = tracker.follow(event)
        if isinstance(event, Rows):
            self._change_rows(event)
        elif isinstance(event, Query):
            self._run_statement(event)
        elif isinstance(event, TransactionStart) and event.gtid is None:
            raise ReplicationError("the source does not use GTIDs any more: set gtid_mode=ON")
        if tracker.is_in_transaction or not (is_end or isinstance(event, Heartbeat)):
            return
        if self._is_skipping:
            self._skips = self._is_skipping = False
        self._target.position = replace(tracker.position, announced=self._echoes.announced)
        now = time.time()
        if self._copy.left == 0 and (self._target.is_full or (not has_more and self._target.has_changes)):
            self._stored = now
            self._target.commit_soon()
        elif not has_more or self._copy.is_due(self._target.position):
            if self._target.has_changes or now - self._stored > _STORE_S:
                self._stored = now
                self._target.commit()
            while self._copy.advance(self._target.position):
                self.reporter.tick()
            if self._newcomers is not None and not has_more and self._copy.left == 0:
                for name in self._newcomers.found(self._target.position):
                    self._copy.add(name)
                if self._copy.left:
                    self._target.commit()

    def _run_statement(self, event: Query) -> None:
        statement = self._statements.read(event)
        if statement is None:
            return
        if self._skips:
            self._skip(statement.text)
            return
        self._statements.check(statement)
        self._targets.clear()
        self._schemas.apply(statement, event, self._tracker.gtid or "")

    def _skip(self, what: str) -> None:
        """Leave out a change of the transaction that a person does not want."""
        if not self._is_skipping:
            log.warning("the transaction %s is left out", self._tracker.gtid)
        self._is_skipping = True
        log.warning("left out: %s", what)

    def _change_rows(self, event: Rows) -> None:
        table = event.table
        name = TableName(table.schema, table.name)
        if name not in self._targets:
            is_copied = self._selection.has(name) and not self._source.is_sequence(name)
            self._targets[name] = self._selection.target(name) if is_copied else None
        target = self._targets[name]
        if self._skips:
            if target is not None or self._cascades.effects(event, name):
                self._skip(f"{event.change.value} in {name}: {event.rows}")
            return
        self._cascades.follow(event, name)
        if target is None:
            return
        treatment = self._copy.treatment(name)
        if treatment is Treatment.SKIP:
            return
        schema = self._target.schema(target)
        if self._newcomers is not None and schema is None:
            self._newcomers.expect(name)
            return
        if schema is None or schema.row_end is None:
            self._apply_rows(event, name, target, treatment)
            return
        for each in without_history(event, schema.row_end):
            self._apply_rows(each, name, target, treatment)

    def _apply_rows(self, event: Rows, name: TableName, target: TableName, treatment: Treatment) -> None:
        self._copy.note(event, name)
        self._changed_rows += len(event.rows)
        if treatment is Treatment.PARTLY:
            self._target.apply_partly(event, target)
        else:
            is_parent = event.change is Change.DELETE and self._source.foreign_keys(self._selection).is_parent(name)
            self._target.apply(event, target, has_parents=self._cascades.can_check(event, name), is_parent=is_parent)

    def _status(self, lag_s: float) -> Status:
        return Status(
            position=self._target.position,
            tables_left=self._copy.left,
            copied_rows=self._copy.copied_rows,
            changed_rows=self._changed_rows,
            lag_s=lag_s,
            conflicts=self._target.conflicts,
            log_kept_s=self._log_kept_s,
        )
