"""Gives rows of the target the values of the source, while both change."""

from __future__ import annotations

import glob
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import pymysql

from corral.mysql.errors import ConflictError, ReplicationError
from corral.mysql.schema.statement_tokens import with_other_names
from corral.mysql.sinks.database.target import Target
from corral.mysql.source.database import Source
from corral.mysql.source.json_types import JsonTypes
from corral.mysql.verify.comparison import compare

if TYPE_CHECKING:
    from collections.abc import Mapping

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

        Raises ReplicationError if the task is not running.
        """
        schema = self._source.schema(result.name)
        if schema is None:
            return 0
        reader = self._source.reader(schema)
        self._types = None if self._target.server.is_mariadb else JsonTypes(self._source, schema)
        conditions = [*result.added, *result.changed, *result.missing]
        wanted = {condition: self._read(result, reader, condition) for condition in conditions}
        self._wait_for_task()
        count, colliding = 0, {}
        for condition, rows in wanted.items():
            try:
                count += self._correct_rows(result, reader, {condition: rows})
            except ConflictError:
                # Another row that differs may have its value in a unique key. They are replaced together.
                self._target.roll_back()
                colliding[condition] = rows
        count += self._correct_rows(result, reader, colliding) if colliding else 0
        if count == len(wanted) and any(column.is_generated for column in schema.columns):
            self._check_generated(result)
        return count

    def _check_generated(self, result: TableResult) -> None:
        """Raises ReplicationError if corrected rows still differ: the target computes generated values itself."""
        selection = self._settings.selection
        names = (result.name, *self._source.sharing(selection, result.name))
        settings = replace(
            self._settings, selection=replace(selection, include=tuple(glob.escape(str(each)) for each in names))
        )
        corrected = {*result.changed, *result.missing}
        for again in compare(settings, self._patience_s, lambda *_: None):
            if again.name == result.name and not corrected.isdisjoint(again.changed):
                raise ReplicationError(
                    f"rows of {result.name} differ after the repair: give its generated columns the source's"
                    " expressions at the target"
                )

    def _read(self, result: TableResult, reader: TableReader, condition: str) -> list[Any]:
        where = self._settings.selection.restricted(result.name, condition)
        return reader.read_where(where) if self._types is None else self._types.read_where(reader, where)

    def _wait_for_task(self) -> None:
        """Wait until the task has applied what the source has done up to now."""
        is_mariadb = self._source.server.is_mariadb
        end = self._source.position()
        limit = time.monotonic() + self._patience_s
        while True:
            position = self._target.stored_position()
            if position is not None and (
                position.has(end.gtids, is_mariadb=is_mariadb) if position.has_gtids else end.place <= position.place
            ):
                return
            if time.monotonic() >= limit:
                raise ReplicationError(
                    f"the task {self._settings.name} has not applied all changes: start it, or solve what stops it"
                )
            time.sleep(_LOOK_S)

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
        current = {each: target.read_locked(writer, with_other_names(each, names)) for each in wanted}
        # From here on the task cannot change the rows. What the source does to them later comes after this.
        due = [each for each, rows in wanted.items() if self._read(result, reader, each) == rows]
        # MySQL leaves out an UPDATE of JSON to an equal value, such as from 1.5 to 1.50.
        has_json = self._types is not None and bool(self._types.columns)
        replaced = [each for each in due if has_json or len(wanted) > 1 or not (wanted[each] and current[each])]
        for each in replaced:
            for row in current[each]:
                target.run_alone(writer.delete_by_key(row))
        for each in due:
            for row in wanted[each]:
                target.run_alone(writer.insert([row]) if each in replaced else writer.overwrite(row, row))
        target.commit_rows()
        return len(due)
