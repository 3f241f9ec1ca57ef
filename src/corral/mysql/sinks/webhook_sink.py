"""Records to a program that takes them over HTTP.

Before each request, the sink stores its number and the transaction that it ends with, so that the next run can repeat
it. Notices are stored with the checkpoint until the program has taken them.
"""

from __future__ import annotations

import hashlib
import json
import logging
import zlib
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from corral.mysql.binlog.positions import Position
from corral.mysql.errors import ReplicationError, check_version
from corral.mysql.findings import Finding
from corral.mysql.schema.selection import TableName
from corral.mysql.sinks.base import Checkpoint
from corral.mysql.sinks.left_out_tables import LeftOutTables
from corral.mysql.sinks.packed_types import pack_types, unpack_types
from corral.mysql.sinks.records import RecordSink, tables_from_json, tables_to_json
from corral.mysql.sinks.webhook import RefusedError, WebhookClient
from corral.mysql.sinks.webhook_requests import Requests, WebhookChange
from corral.mysql.source.snapshot import Phase
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from corral.mysql.binlog.tables import Table
    from corral.mysql.settings import TaskSettings
    from corral.mysql.sinks.base import SinkContext
    from corral.mysql.sinks.change_records import Record
    from corral.mysql.sinks.records import SentTypes

_VERSION: Final = 1
"""Of the notes. It is beside the position, where older workers ignore it."""
_BYTES: Final = 1024 * 1024
"""A request has changes of about this size at most, or a single one."""
_DIFFERS: Final = "a request was repeated with other changes, so some may be missing or come twice"
_UNREPEATED: Final = "the task was rewound in place of repeating a request, whose changes the source may lack"
_OTHER_URL: Final = "the task has sent the earlier changes to another URL"

log = logging.getLogger("corral.replicator")


@dataclass(frozen=True, slots=True)
class _End:
    """The end of a transaction."""

    checkpoint: Checkpoint
    gtid: str | None
    changes: int
    """How many of the gathered changes come before it."""
    types: str
    """The packed column types there. A repeat must judge an ALTER TABLE by the same ones."""


class WebhookSink(RecordSink):
    """Sends what was written in the order of the source, one request at a time."""

    def __init__(self, context: SinkContext) -> None:
        super().__init__(context)
        webhook = context.settings.webhook
        assert webhook is not None
        if context.notes is None:
            raise ReplicationError("a task with a webhook needs the coordination service for its checkpoint")
        self._task = context.settings.name
        self._rows = webhook.rows
        self._receiver = _identify_receiver(webhook.url)
        self._client = WebhookClient(webhook, context.clock)
        self._notes = context.notes
        self._changes: list[WebhookChange] = []
        """What was written and not sent."""
        self._size = 0
        self._has_new_notices = False
        self._has_new_types = False
        self._has_skipped = False
        self._before_rewind: list[TableName] = []
        """The tables whose types a rewind has discarded."""

    @staticmethod
    def check(settings: TaskSettings, tables: list[TableName]) -> Iterator[Finding]:  # noqa: ARG004
        assert settings.webhook is not None
        try:
            WebhookClient(settings.webhook).connect()
        except OSError as error:
            problem = f"no connection to {redact_url(settings.webhook.url, secret_path=True)}: {error}"
            yield Finding(True, problem, "correct url, or start the program there", may_pass=True)
        if not settings.truncates:
            problem = "only a notice with the next change tells when DDL removes or converts rows, as TRUNCATE does"
            yield Finding(False, problem, "set truncates = true if the program keeps a copy of the rows")

    def open(self) -> None:
        stored: dict[str, Any] = json.loads(self._notes.read() or "{}")
        check_version(stored.get("version", 1), _VERSION, "the checkpoint of the webhook")
        self.checkpoint = _checkpoint(stored)
        self._checkpoint_types: str = stored.get("types", "")
        self._sent_types = unpack_types(self._checkpoint_types)
        self._reached = _End(self.checkpoint, None, 0, self._checkpoint_types)
        self.ends_with = stored.get("ends_with")
        self._notices = dict.fromkeys(map(tuple, stored.get("notices", ())))
        """The table, the column and the cause of each, in their order."""
        self._last_receiver: str | None = stored.get("receiver")
        """That of the last request that was taken; None if there was none, or an earlier version has sent it."""
        self._left_out = LeftOutTables(stored)
        self._unfinished: TableName | None = TableName(*stored["unfinished"]) if stored.get("unfinished") else None
        """A table whose snapshot cannot be resumed, and of which rows were sent since the checkpoint."""
        self._before = self._last_selection()
        self._requests = Requests(stored, _make_fingerprint(self._settings, self._rows), self._clock.wall_ms())
        if self._requests.unrepeatable:
            cause = "the settings were changed within a transaction, so its first changes come twice"
            for name in self._requests.unrepeatable:
                self.note_unlogged(name, cause)
            self._forget_requests()

    def start(self, position: Position, *, is_new: bool) -> None:
        super().start(position, is_new=is_new)
        # The first release has not stored which one it had begun, and has also sent the changes of those that waited.
        is_upgraded = self.checkpoint.position is not None and self.checkpoint.patterns is None
        for name in list(self._snapshot.pending):
            if name == self._unfinished or (is_upgraded and self._snapshot.covers(name)):
                self.note_gap(name, f"the snapshot of {name} was interrupted, and cannot be resumed", position)
        if self._before != self._selection:
            for database in self._left_out.follow(self._source, self._before, self._selection, position):
                self._note_dropped_database(database)
        if self._last_receiver not in (None, self._receiver):
            self._note_other_receiver()

    def _note_other_receiver(self) -> None:
        """The program may only have moved, and then a snapshot would repeat all rows. So it is told, and decides."""
        log.warning(
            "%s. If the program at this one lacks them, run"
            " `corral replicator task snapshot TASK DATABASE.TABLE --zookeeper HOST:PORT`",
            _OTHER_URL,
        )
        for name in self._source.tables(self._selection):
            self.note_unlogged(self._selection.target(name), _OTHER_URL)

    def _list_copied(self) -> list[TableName]:
        return sorted({*self._left_out.tables, *self._before_rewind})

    def _was_copied(self, name: TableName) -> bool:
        return self._left_out.may_have(name)

    def wants_rows(self, name: TableName) -> bool:
        # A table that is newly included would go into the request that is repeated.
        return super().wants_rows(name) and not (self._requests.repeats_whole and not self._before.has(name))

    def store_types(self, name: TableName, types: SentTypes) -> None:
        self._has_new_types = True

    def list_targets(self, database: str) -> list[TableName]:
        return [TableName(database, "*")]

    def note_unlogged(self, table: TableName, cause: str, column: str = "", *, unless_empty: bool = False) -> None:
        notice = str(table), column, cause
        if notice not in self._notices:
            self._notices[notice], self._has_new_notices = None, True

    def note_gap(self, name: TableName, cause: str, position: Position) -> None:
        if self.is_recovering:
            # A truncate record would go into the request that is repeated, which the program may pass over.
            self.note_unlogged(self._selection.target(name), cause)
        else:
            super().note_gap(name, cause, position)

    def note_skipped(self, name: TableName) -> None:
        super().note_skipped(name)
        self._has_skipped = True

    def note_rewound(self) -> None:
        # The program may have gone back, too. By the later types, an ALTER TABLE would seem to change nothing.
        self._before_rewind = super()._list_copied()
        self._sent_types, self._has_new_types = {}, True

    def note_diverged(self, position: Position) -> None:
        if self.is_recovering:
            # Only the request that cannot be repeated shows the problem. Notices outlast a failure of the next one.
            for table in self._requests.tables:
                self._notices[table, "", _UNREPEATED] = None
            self._forget_requests()
        super().note_diverged(position)

    @property
    def has_changes(self) -> bool:
        return bool(self._changes) or self._has_new_notices

    @property
    def is_full(self) -> bool:
        return len(self._changes) >= self._rows or self._size >= _BYTES

    @property
    def delay(self) -> str | None:
        return self._client.delay

    def close(self) -> None:
        self._client.close()

    def write(self, table: TableName, records: list[Record], gtid: str | None) -> None:
        start = b'{"table":' + json.dumps(str(table), ensure_ascii=False).encode() + b',"key":'
        for key, value, _ in records:
            if value is None:
                continue
            if self.is_full and not self._requests.repeats_whole:
                self._send_part(gtid)
            change = start + (key or b"null") + b"," + value[1:]
            size = value.rindex(b',"source":{')
            self._changes.append(WebhookChange(change, size, zlib.crc32(value[:size]), table))
            self._size += size

    def write_snapshot(self, name: TableName, table: Table, rows: list[tuple[Any, ...]], position: Position) -> None:
        if self._snapshot.pending[name].phase is not Phase.COPYING:
            self._unfinished = name
        super().write_snapshot(name, table, rows, position)

    def reach(self, checkpoint: Checkpoint, gtid: str | None) -> None:
        types = pack_types(self._sent_types) if self._has_new_types else self._reached.types
        self._reached, self._has_new_types = _End(checkpoint, gtid, len(self._changes), types), False
        if not self._changes and (self._has_skipped or not self.is_recovering):
            # A repeat from an earlier one would lack the changes of tables that were still pending there, and would
            # bring back a skipped transaction.
            self.checkpoint, self._checkpoint_types = checkpoint, types

    def commit(self) -> None:
        has_changes, self._has_new_notices = bool(self._changes), False
        if has_changes:
            self._send(len(self._changes), self._reached.gtid)
        if self._reached.gtid is not None:
            self._note_doubt(self._requests.compare_repeat(), _DIFFERS)
        self._pass(now=not has_changes or self._unfinished is not None)
        # Programs from before `truncates` existed have never had a request without changes.
        if self._notices and self._settings.truncates:
            self._send(0, None)
            self._pass(now=True)

    def _pass(self, *, now: bool = False) -> None:
        """Everything up to the end that was reached has been taken."""
        self.checkpoint, self._checkpoint_types = self._reached.checkpoint, self._reached.types
        self._reached, self._unfinished = replace(self._reached, changes=0), None
        self._forget_requests()
        # If this is lost, the next runner sends the last request once more.
        self._note(now=now)

    def _forget_requests(self) -> None:
        self._requests.forget()
        self.ends_with = None

    def _note_doubt(self, tables: Iterable[str], cause: str) -> None:
        """Leaves out the tables whose notice has a more exact cause, as after a skip."""
        for table in sorted({*tables} - {table for table, column, _ in self._notices if not column}):
            self._notices[table, "", cause] = None

    def _send_part(self, gtid: str | None) -> None:
        """Send a part of a transaction that is too large for one request."""
        if self._reached.changes:
            # The transactions before are complete. Each request for a part belongs to this one alone.
            self._send(self._reached.changes, self._reached.gtid)
            self._pass()
        if self.is_full:
            self._send(len(self._changes), gtid, is_part=True)

    def _send(self, count: int, gtid: str | None, *, is_part: bool = False) -> None:
        """Send the first changes: of transactions up to ``gtid``, or of the snapshot."""
        changes, self._changes = self._changes[:count], self._changes[count:]
        self._size = sum(change.size for change in self._changes)
        request = self._requests.add_unrepeatable() if gtid is None else self._requests.add(changes, is_part=is_part)
        self.ends_with = gtid
        self._note_doubt(request.differing, _DIFFERS)
        self._note(now=True)
        head: dict[str, object] = {"task": self._task, "number": request.number}
        if self._notices:
            head["notices"] = [
                {"table": table, "column": column or None, "cause": cause} for table, column, cause in self._notices
            ]
        start = json.dumps(head, ensure_ascii=False)[:-1].encode()
        body = start + b',"changes":[' + b",".join(change.text for change in changes) + b"]}"
        try:
            self._client.post(body, f"{self._task}-{request.number}")
        except RefusedError as error:
            if not count:
                raise ReplicationError(f"{error}. It must take a request that has only notices") from error
            may_be_taken = request.is_repeated or error.is_retry
            if request.is_first and (error.may_be_for_changes or not may_be_taken):
                # The changes come in other requests, to find the transaction that is refused.
                if may_be_taken:
                    cause = "a request was refused when it was repeated, so its changes may come twice"
                    self._note_doubt(self._requests.tables, cause)
                self._forget_requests()
                self._note(now=True)
            raise
        self._last_receiver = self._receiver
        if not request.is_repeated:
            # The program passes over a number that it has had, also if the notices are new.
            self._notices.clear()

    def _note(self, *, now: bool) -> None:
        """Tell the next runner how to continue."""
        checkpoint = self.checkpoint
        assert checkpoint.position is not None
        content = {
            "version": _VERSION,
            "position": checkpoint.position.to_json(),
            "binlog": (checkpoint.read_from or checkpoint.position).file_identity,
            "copies": tables_to_json(checkpoint.tables),
            "read_from": checkpoint.read_from and checkpoint.read_from.to_json(),
            "patterns": checkpoint.patterns,
            "where": checkpoint.where,
            "temporary": checkpoint.temporary,
            "start_at": checkpoint.start_at,
            "covered": checkpoint.covered,
            "types": self._checkpoint_types,
            "receiver": self._last_receiver,
            "unfinished": self._unfinished,
            "notices": list(self._notices),
            **self._requests.to_json(self.ends_with),
            **self._left_out.to_json(),
        }
        self._notes.write(json.dumps(content, ensure_ascii=False), now=now)


def _identify_receiver(url: str) -> str:
    """A checksum of a URL without its password and its query, which change when tokens do. The path may be secret."""
    parts = urlsplit(url)
    return f"{zlib.crc32((parts.netloc.rpartition('@')[2] + parts.path).encode()):08x}"


def _make_fingerprint(settings: TaskSettings, rows: int) -> str:
    """Of the settings that decide which changes are in which part of a transaction."""
    shape = [rows, settings.truncates, asdict(settings.selection)]
    return hashlib.sha256(json.dumps(shape, sort_keys=True).encode()).hexdigest()[:16]


def _checkpoint(stored: Mapping[str, Any]) -> Checkpoint:
    if "position" not in stored:
        return Checkpoint()
    read_from, binlog = stored["read_from"], stored.get("binlog", "")
    return Checkpoint(
        Position.from_json(stored["position"]).with_file_identity(binlog),
        tables_from_json(stored["copies"]),
        Position.from_json(read_from).with_file_identity(binlog) if read_from else None,
        stored.get("patterns"),
        stored.get("where", {}),
        stored.get("temporary", ()),
        stored.get("start_at"),
        stored.get("covered"),
    )
