"""Loop prevention: leaves out changes that another task has copied from this task's target.

With two tasks that copy in both directions, each change would come back, and go round for ever. So the transactions of
a bidirectional task begin with a change of its row in ``corral_replicator.tasks``, which contains the source. DDL
is announced there.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from corral.mysql.binlog.events import Change, Commit, Query, Rows, TransactionStart
from corral.mysql.errors import ReplicationError
from corral.mysql.schema.changes import Action, parse_statement
from corral.mysql.schema.selection import OWN_DATABASE, TableName

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.mysql.binlog.events import Batch, Event
    from corral.mysql.schema.selection import Selection

_POSITION, _PENDING = 2, 3
"""Columns of ``corral_replicator.tasks``."""
_REWRITTEN: Final = (Action.DROP_TABLE, Action.DROP_DATABASE)
"""Servers log these in their own words."""


class LoopPrevention:
    """Leaves out what the target knows already."""

    def __init__(self, target: str, selection: Selection) -> None:
        """
        Args:
            target: the identity of the server that changes go to.
            selection: what is copied.
        """
        self._target = target
        self._selection = selection
        self._is_loop = False
        self._has_rows = False
        self._copied: dict[TableName, bool] = {}
        """Which of the tables that have changed are copied."""
        self.announced = ""
        """The DDL that comes next, and is not a change of the source."""

    def follow(self, event: Event) -> Iterator[Event]:
        """The events to apply in place of one that has come."""
        if isinstance(event, TransactionStart):
            self._is_loop = self._has_rows = False
        elif isinstance(event, Rows):
            if not self._passes(event):
                return
        elif isinstance(event, Query) and self.announced and self._is_announced(event):
            self.announced = ""
            # Only the end of a transaction.
            yield Commit(event.header)
            return
        yield event

    def follow_batch(self, batch: Batch) -> None:
        """Remove the rows that are not to be applied."""
        for _, events in batch.transactions:
            self._is_loop = self._has_rows = False
            events[:] = filter(self._passes, events)

    def _passes(self, event: Rows) -> bool:
        if event.table.schema == OWN_DATABASE:
            self._read_mark(event)
            return False
        if not (self._is_loop or self._has_rows):
            name = TableName(event.table.schema, event.table.name)
            if name not in self._copied:
                self._copied[name] = self._selection.has(name)
            self._has_rows = self._copied[name]
        return not self._is_loop

    def _read_mark(self, event: Rows) -> None:
        if event.table.name != "tasks" or event.change is not Change.UPDATE:
            return
        for _, row in event.rows:
            position, pending = row[_POSITION], row[_PENDING]
            # After a failover, a position behind the mark may still be of the old server.
            is_own = self._is_loop or (
                isinstance(position, bytes) and json.loads(position).get("server") == self._target
            )
            if not is_own:
                continue
            if self._has_rows and not self._is_loop:
                raise ReplicationError(
                    "changes come back to the server where they were made: set two_way = true in both tasks"
                )
            self._is_loop = True
            self.announced = json.loads(pending).get("statement", "") if isinstance(pending, bytes) else ""

    def _is_announced(self, event: Query) -> bool:
        text = event.text.decode(errors="surrogateescape")
        if text.strip() == self.announced.strip():
            return True
        logged, announced = (parse_statement(each, event.schema) for each in (text, self.announced))
        return (
            logged.action is announced.action
            and logged.action in _REWRITTEN
            and (logged.tables, logged.database) == (announced.tables, announced.database)
        )
