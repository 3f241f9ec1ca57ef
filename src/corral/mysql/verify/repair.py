"""Gives rows of the target the values of the source, while both change."""

from __future__ import annotations

import time
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import pymysql

from corral.mysql.checks.names import check_new_names
from corral.mysql.errors import ConflictError, DivergedError, ReplicationError
from corral.mysql.findings import raise_for_errors
from corral.mysql.schema.statement_tokens import with_other_names
from corral.mysql.servers import quoted
from corral.mysql.sinks.database.checkpoints import read_positions
from corral.mysql.sinks.database.row_statements import RowStatement
from corral.mysql.sinks.database.target import Target
from corral.mysql.source.database import Source
from corral.mysql.source.divergence import check_domains
from corral.mysql.source.json_types import JsonTypes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.selection import TableName
    from corral.mysql.settings import TaskSettings
    from corral.mysql.source.database import TableReader
    from corral.mysql.verify.comparison import TableResult

_ATTEMPTS: Final = 5
_LOOK_S: Final = 0.2
_DEADLOCK, _LOCK_WAIT = 1213, 1205


class Repair:
    """Corrects what a comparison has found. Close it at the end.

    A row is only written after the task has applied all that the source had done when the row was read. So a change
    that is on the way is not applied twice.
    """

    def __init__(self, settings: TaskSettings, patience_s: float) -> None:
        """Raises pymysql.Error. ``patience_s`` is how long the task may take to catch up."""
        self._settings = settings
        self._patience_s = patience_s
        self._source = Source(settings.source)
        self._types: JsonTypes | None = None
        """Of the table that is being corrected."""
        try:
            self._target = Target(
                settings.target,
                settings.name,
                self._source.collations,
                is_two_way=settings.two_way,
                selection=settings.selection,
                source=self._source,
            )
        except BaseException:
            self._source.close()
            raise

    def close(self) -> None:
        """End the connections."""
        self._source.close()
        self._target.close()

    def correct(self, result: TableResult) -> int:
        """Correct the rows of a table. Returns how many were written; others were changed in the meantime.

        Raises ReplicationError if the task is not running, or the opposite one of a two-way task, or if the settings
        have a new name that the source lacks.
        """
        # With a mistake in ``hide``, all rows differ, and would get the values. So if the task has not stored its
        # patterns, all of ``hide`` counts as new.
        stored = self._target.stored_patterns() or [[], [], []]
        raise_for_errors(check_new_names(self._settings, self._source, stored))
        schema = self._source.schema(result.name)
        if schema is None:
            return 0
        if self._settings.two_way:
            self._wait_for_opposite_task(result.name)
        reader = self._source.reader(schema)
        self._types = None if self._target.server.is_mariadb else JsonTypes(self._source, schema)
        conditions = [*result.added, *result.changed, *result.missing]
        wanted = {condition: self._read(result, reader, condition) for condition in conditions}
        self._wait(self._source, self._settings.name, lambda: [self._target.stored_position()])
        count, colliding = 0, {}
        for condition, rows in wanted.items():
            try:
                count += self._correct_rows(result, reader, {condition: rows})
            except ConflictError:
                # Another row that differs may have its value in a unique key. They are replaced together.
                self._target.roll_back()
                colliding[condition] = rows
        return count + (self._correct_rows(result, reader, colliding) if colliding else 0)

    def _read(self, result: TableResult, reader: TableReader, condition: str) -> list[Any]:
        where = self._settings.selection.restricted(result.name, condition)
        return reader.read_where(where) if self._types is None else self._types.read_where(reader, where)

    def _wait_for_opposite_task(self, name: TableName) -> None:
        """Until it has caught up, a row that differs may be one that was written at the target."""
        table = self._settings.selection.target(name)
        server = self._target.server.identity
        positions = read_positions(self._source.query, table)
        opposite = [task for task, at in positions.items() if at.server == server]
        # After a failover of the target, the opposite task names the old server until it has read from the new one.
        # Until then it looks like a task that reads from a third server, so the message names none.
        tasks = opposite or [*positions]
        label = " or ".join(opposite) or f"that copies {table} back"
        if tasks:
            with closing(Source(self._settings.target)) as target:
                # A task that was deleted may have left its position.
                self._wait(target, label, lambda: map(read_positions(self._source.query, table).get, tasks))

    def _wait(self, source: Source, task: str, positions: Callable[[], Iterable[Position | None]]) -> None:
        """Wait until a task has applied what its source has done up to now."""
        end = source.position()
        limit = time.monotonic() + self._patience_s
        while not any(
            self._has_reached(source, position, end)
            for position in filter(None, positions())
            # Corrections are marked with the stored server, and would come back to another one.
            if not self._settings.two_way or position.server == source.server.identity
        ):
            if time.monotonic() >= limit:
                raise ReplicationError(f"the task {task} has not applied all changes: start it, or solve what stops it")
            time.sleep(_LOOK_S)

    def _has_reached(self, source: Source, position: Position, end: Position) -> bool:
        if not position.has_gtids:
            return end.place <= position.place
        if not position.has(end.gtids, is_mariadb=source.server.is_mariadb):
            return False
        # After RESET MASTER, a position in the old log seems to be past the end of the new one.
        try:
            check_domains(source, self._settings.selection, position, lambda: False, is_same_server=True)
            source.check_log(position)
        except DivergedError:
            return False
        return True

    def _correct_rows(self, result: TableResult, reader: TableReader, wanted: Mapping[str, list[Any]]) -> int:
        for attempt in range(_ATTEMPTS):
            try:
                return self._write(result, reader, wanted)
            except pymysql.OperationalError as error:
                # The task works on the same rows.
                self._target.roll_back()
                if error.args[0] not in (_DEADLOCK, _LOCK_WAIT) or attempt == _ATTEMPTS - 1:
                    raise
        return 0

    def _write(self, result: TableResult, reader: TableReader, wanted: Mapping[str, list[Any]]) -> int:
        """Correct rows, by their conditions, in one transaction. Returns how many were written."""
        target = self._target
        name = self._settings.selection.target(result.name)
        writer = target.writer(reader.table, name)
        target.begin_rows()
        names = self._settings.selection.column_names(result.name)
        # The source may find 'a' by 'A', while the target's collation tells them apart.
        where = {
            each: with_other_names(" OR ".join(dict.fromkeys([each, *map(reader.is_row, rows)])), names)
            for each, rows in wanted.items()
        }
        current = {each: target.read_locked(writer, where[each]) for each in wanted}
        # From here on the task cannot change the rows. What the source does to them later comes after this.
        due = [each for each, rows in wanted.items() if self._read(result, reader, each) == rows]
        # MySQL leaves out an UPDATE of JSON to an equal value, such as from 1.5 to 1.50.
        has_json = self._types is not None and bool(self._types.columns)
        # If only generated columns differ, MariaDB leaves out the UPDATE, and does not store their new values.
        can_update = all(len(wanted[each]) == len(current[each]) == 1 and wanted[each] != current[each] for each in due)
        # Not by the key of the target: it may be another one, or have another character set.
        if len(wanted) == 1 and not has_json and can_update:
            for each in due:
                (row,) = wanted[each]
                target.run_alone(replace(writer.overwrite(row, row), rows=[where[each].encode()]))
        else:
            for each in due:
                target.run_alone(RowStatement(f"DELETE FROM {quoted(*name)} WHERE ".encode(), [where[each].encode()]))
            for row in {reader.is_row(row): row for each in due for row in wanted[each]}.values():
                target.run_alone(writer.insert([row]))
        target.commit_rows()
        return len(due)
