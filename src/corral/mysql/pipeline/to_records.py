"""From the events of the source to records of changed rows, for targets that are no databases."""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, Protocol

from corral.mysql.binlog.events import Heartbeat, Query, Rows, TransactionStart
from corral.mysql.binlog.gtids import parse_position
from corral.mysql.binlog.tracker import Tracker
from corral.mysql.pipeline.record_snapshot import RecordCopy
from corral.mysql.pipeline.status import Reporter, Status
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.tables import is_hash_column
from corral.mysql.sinks.change_records import change_records
from corral.mysql.sinks.database.checkpoints import CopyState, TableCopy
from corral.mysql.source.history import without_history
from corral.mysql.source.logged_statements import LoggedStatements
from corral.mysql.source.xa import KeptRows
from corral.mysql.task_errors import ReplicationError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from typing import Any

    from corral.mysql.binlog.events import Event
    from corral.mysql.binlog.positions import Position
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.change_records import Record
    from corral.mysql.source.database import Source

__all__ = ["RecordPipeline", "RecordProgress", "RecordSink", "copies_from_json", "copies_to_json"]

_STORE_S: Final = 10.0
"""How often a position without changes is stored."""

log = logging.getLogger("corral.replicator")


@dataclass(slots=True)
class RecordProgress:
    """What a new runner continues with."""

    position: Position | None = None
    """None before the first start."""
    copies: dict[TableName, TableCopy] = field(default_factory=dict)
    """The tables whose first copy is not complete."""
    read_from: Position | None = None
    """Where the log must be read from, if not from the position: what comes between is known to the target, but a
    later transaction needs it."""
    patterns: list[list[str]] | None = None
    """``include`` and ``exclude`` of the run that has stored this; None if it has not told."""


class RecordSink(KeptRows, Protocol):
    """Where records go. Those that are written become visible with the next commit, together with the position."""

    @property
    def progress(self) -> RecordProgress:
        """What the last runner has stored."""

    @property
    def is_open(self) -> bool:
        """Whether something was written since the last commit."""

    @property
    def is_full(self) -> bool:
        """Whether the next commit should not wait for more."""

    @property
    def ends_with(self) -> str | None:
        """The transaction after which the next commit must come, and not before; None: at any time."""

    def write(self, table: TableName, records: Iterable[Record], gtid: str | None) -> None:
        """Add records of a transaction; of the first copy if ``gtid`` is None."""

    def reach(self, progress: RecordProgress, gtid: str | None) -> None:
        """Note the end of the transaction ``gtid``, or of a part of the first copy."""

    def commit(self) -> None:
        """Make permanent what was written, and the progress that was reached."""

    def close(self) -> None:
        """Undo what was not committed. Another thread may call this."""


class RecordPipeline:
    """Writes a record for each changed row. See :class:`Pipeline` for the arguments."""

    def __init__(
        self,
        settings: TaskSettings,
        name: str,
        sink: RecordSink,
        source: Source,
        start: Position | None,
        report: Callable[[Status], None],
        *,
        skips: bool = False,
    ) -> None:
        """``name`` is the name of the source in the records."""
        self._selection = settings.selection
        self._name = name
        self._sink = sink
        self._source = source
        self.reporter = Reporter(report, self._status)
        self._statements = LoggedStatements(source, settings.selection)
        self._patterns = [list(settings.selection.include), list(settings.selection.exclude)]
        self._skips = skips
        self._is_skipping = False
        progress = sink.progress
        copies = {name: copy for name, copy in progress.copies.items() if settings.selection.has(name)}
        if progress.position is None and start is None and settings.first_copy:
            copies = dict.fromkeys(source.tables(settings.selection), TableCopy())
        elif settings.first_copy and progress.patterns not in (None, self._patterns):
            include, exclude = map(tuple, progress.patterns or ())
            before = replace(settings.selection, include=include, exclude=exclude)
            copies |= {name: TableCopy() for name in source.tables(settings.selection) if not before.has(name)}
        # Tables that appear since are in the log.
        self.position = start or progress.position or source.position()
        self.read_from = self.position if start is not None else progress.read_from or self.position
        """Where the log has to be read from."""
        source.check_log(self.read_from)
        self._log_kept_s = source.log_kept_s()
        self._copy = RecordCopy(source, settings.selection, copies, self._write_copied)
        self._tracker = Tracker(self.read_from, source.server)
        self._reads_again = self.read_from != self.position
        self._is_known = False
        """Whether the target has this transaction already."""
        self._changed_rows = 0
        self._stored = time.monotonic()
        self._prepared_after: dict[str, Position] = {}
        """Where the log has to be read from for each prepared transaction."""
        # A request that must be repeated as it was comes first. So do the prepared transactions that are read again.
        is_settled = sink.ends_with is None and not self._reads_again
        if progress.position is None or start is not None or (progress.patterns != self._patterns and is_settled):
            self._reach(None)
            sink.commit()
        if sink.ends_with is not None and not self._has(source.position(), sink.ends_with):
            raise _lacks(sink.ends_with)
        log.info("task %s continues at %s", settings.name, self.position)

    def handle(self, event: Event, *, has_more: bool) -> None:
        """Write the records of an event. ``has_more`` tells that the commit can wait for the next one."""
        tracker = self._tracker
        is_end = tracker.follow(event)
        if isinstance(event, TransactionStart):
            self._begin(event)
        elif isinstance(event, Rows):
            self._write(event)
        elif isinstance(event, Query) and not self._is_known:
            self._check_statement(event)
        if tracker.is_in_transaction or not (is_end or isinstance(event, Heartbeat)):
            return
        if self._reads_again and self._has(tracker.position, self.position.gtids):
            self._reads_again = False
        if not self._reads_again:
            self._end(is_end=is_end, has_more=has_more)

    def _end(self, *, is_end: bool, has_more: bool) -> None:
        """A transaction has ended, or the source has nothing more."""
        tracker = self._tracker
        if self._is_skipping:
            self._skips = self._is_skipping = False
        self.position = tracker.position
        if is_end:
            self._reach(tracker.gtid)
        if self._is_due(is_end=is_end, has_more=has_more):
            self._commit()

    def _status(self, lag_s: float) -> Status:
        copy = self._copy
        return Status(
            self.position, len(copy.copies), copy.copied_rows, self._changed_rows, lag_s, log_kept_s=self._log_kept_s
        )

    def _begin(self, event: TransactionStart) -> None:
        if event.gtid is None:
            raise ReplicationError("the source does not use GTIDs any more: set gtid_mode=ON")
        self._is_known = self._reads_again and self._has(self.position, event.gtid)

    def _has(self, position: Position, gtids: str) -> bool:
        """Whether all of these transactions are before a position."""
        is_mariadb = self._source.server.is_mariadb
        return parse_position(gtids, is_mariadb=is_mariadb) <= parse_position(position.gtids, is_mariadb=is_mariadb)

    def _is_due(self, *, is_end: bool, has_more: bool) -> bool:
        end = self._sink.ends_with
        if end is None:
            return not has_more or self._sink.is_full or self._copy.is_due(self.position)
        if not is_end or end == self._tracker.gtid:
            return is_end
        if self._has(self.position, end):
            raise _lacks(end)
        return False

    def _reach(self, gtid: str | None) -> None:
        read_from = next(iter(self._prepared_after.values()), None)
        self._sink.reach(RecordProgress(self.position, dict(self._copy.copies), read_from, self._patterns), gtid)

    def _commit(self) -> None:
        now = time.monotonic()
        if self._sink.is_open or now - self._stored > _STORE_S:
            # Also without changes: the source deletes old parts of its log.
            self._stored = now
            self._sink.commit()
        while self._copy.advance(self.position):
            self._reach(None)
            if self._sink.is_open or not self._copy.copies:
                self._sink.commit()

    # Rows of prepared transactions

    def keep(self, transaction: str, number: int, table: bytes, data: bytes) -> None:
        """See :class:`KeptRows`."""
        self._prepared_after.setdefault(transaction, self._tracker.position)
        self._sink.keep(transaction, number, table, data)

    def kept(self, transaction: str) -> Iterator[tuple[bytes, bytes]]:
        """See :class:`KeptRows`."""
        return self._sink.kept(transaction)

    def forget(self, transaction: str) -> None:
        """See :class:`KeptRows`."""
        self._prepared_after.pop(transaction, None)
        self._sink.forget(transaction)

    # Changes

    def _check_statement(self, event: Query) -> None:
        statement = self._statements.read(event)
        if statement is None:
            return
        if self._skips:
            self._skip(statement.text)
            return
        self._statements.check(statement)
        if statement.has_words("TRUNCATE", "EXCHANGE") or (
            statement.has_words("DROP") and statement.has_words("PARTITION")
        ):
            log.warning("rows may have changed without records: %s", statement.text)
        self._copy.note_schema_change(statement)

    def _skip(self, what: str) -> None:
        """Leave out a change of the transaction that a person does not want."""
        self._is_skipping = True
        log.warning("left out of transaction %s: %s", self._tracker.gtid, what)

    def _write(self, event: Rows) -> None:
        name = TableName(event.table.schema, event.table.name)
        if self._is_known or not self._selection.has(name):
            return
        if self._skips:
            self._skip(f"{event.change.value} in {name}: {event.rows}")
            return
        if self._source.is_sequence(name) or self._copy.covers(name):
            return
        schema = self._source.cached_schema(name) if self._source.server.is_mariadb else None
        for each in (event,) if schema is None or schema.row_end is None else without_history(event, schema.row_end):
            self._write_rows(each, name)

    def _write_rows(self, event: Rows, name: TableName) -> None:
        self._copy.note(event, name)
        self._changed_rows += len(event.rows)
        self._sink.write(
            self._selection.target(name), self._records(event, name, self._tracker.gtid), self._tracker.gtid
        )

    def _write_copied(self, event: Rows) -> None:
        name = TableName(event.table.schema, event.table.name)
        self._sink.write(self._selection.target(name), self._records(event, name, None), None)
        self.reporter.tick()

    def _records(self, event: Rows, name: TableName, gtid: str | None) -> Iterator[Record]:
        columns = [str(column.name) for column in event.table.columns]
        hidden = self._selection.hidden_columns(name, columns)
        if self._source.server.is_mariadb and is_hash_column(columns[-1], None):
            hidden |= {each for each in columns if is_hash_column(each, self._source.cached_schema(name))}
        return change_records(
            event,
            {"name": self._name, "gtid": gtid, "file": self._tracker.file},
            self._source.decode,
            is_copy=gtid is None,
            hidden=hidden,
            names=self._selection.column_names(name),
        )


def _lacks(gtid: str) -> ReplicationError:
    return ReplicationError(f"the source lacks transactions that were copied already: {gtid}")


def copies_to_json(copies: Mapping[TableName, TableCopy]) -> dict[str, Any]:
    """The state of first copies, for JSON."""
    return {
        str(name): {"state": copy.state.value, "rest": copy.rest, "copied": copy.copied}
        for name, copy in copies.items()
    }


def copies_from_json(content: Mapping[str, Any]) -> dict[TableName, TableCopy]:
    """Read what :func:`copies_to_json` has made."""
    return {
        TableName(*name.split(".", 1)): TableCopy(CopyState(copy["state"]), copy["rest"], copy["copied"])
        for name, copy in content.items()
    }
