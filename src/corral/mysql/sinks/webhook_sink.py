"""Records to a program that takes them over HTTP.

The program cannot store them together with the position. So a request may come twice: when its answer was lost, or when
the replicator ended before it had noted the answer. Then it has the same number and the same changes as before. To make
that possible, it is noted before each request which one comes next, and with which transaction it ends.
"""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, Protocol

from corral.mysql.binlog.positions import Position
from corral.mysql.pipeline.to_records import RecordProgress, copies_from_json, copies_to_json
from corral.mysql.sinks.webhook import WebhookClient
from corral.mysql.task_errors import ConflictError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from corral.mysql.schema.selection import TableName
    from corral.mysql.settings import Webhook
    from corral.mysql.sinks.change_records import Record

__all__ = ["Notes", "WebhookSink"]

_BYTES: Final = 1024 * 1024
"""A request has changes of about this size at most, or a single one."""


class Notes(Protocol):
    """A text that the next runner of the task finds, on whatever machine it is."""

    def read(self) -> str:
        """What was written last; empty if nothing was."""

    def write(self, text: str, *, now: bool) -> None:
        """Replace the text. With ``now``, return when it is stored. Otherwise it may take a second."""


@dataclass(frozen=True, slots=True)
class _End:
    """The end of a transaction."""

    progress: RecordProgress
    gtid: str | None
    changes: int
    """How many of the gathered changes come before it."""


class WebhookSink:
    """Sends what was written in the order of the source, one request at a time."""

    def __init__(self, task: str, webhook: Webhook, notes: Notes) -> None:
        self._task = task
        self._rows = webhook.rows
        self._client = WebhookClient(webhook)
        self._notes = notes
        self._changes: list[tuple[bytes, int]] = []
        """What was written and not sent, and its size without what depends on the server and the time: changes that are
        repeated must come in the same requests."""
        self._size = 0
        self._kept: dict[str, list[tuple[bytes, bytes]]] = {}
        """The rows of prepared transactions. A new runner reads them again."""
        stored: dict[str, Any] = json.loads(notes.read() or "{}")
        self.progress = _progress(stored)
        self._reached = _End(self.progress, None, 0)
        self.ends_with: str | None = stored.get("ends_with")
        self._sent: int = stored.get("sent", time.time_ns() // 1_000_000)
        """The largest number that a request may have had. The time makes sure that numbers grow even if a task is
        deleted and created again."""
        self._first: int = stored.get("first", self._sent + 1)
        """The number of the first request after the position that is noted."""
        self._next = self._first

    @property
    def is_open(self) -> bool:
        """See :class:`RecordSink`."""
        return bool(self._changes)

    @property
    def is_full(self) -> bool:
        """See :class:`RecordSink`."""
        return len(self._changes) >= self._rows or self._size >= _BYTES

    def close(self) -> None:
        """See :class:`RecordSink`."""
        self._client.close()

    # Rows of prepared transactions

    def keep(self, transaction: str, number: int, table: bytes, data: bytes) -> None:
        """See :class:`KeptRows`."""
        self._kept.setdefault(transaction, []).append((table, data))

    def kept(self, transaction: str) -> Iterator[tuple[bytes, bytes]]:
        """See :class:`KeptRows`."""
        yield from self._kept.get(transaction, ())

    def forget(self, transaction: str) -> None:
        """See :class:`KeptRows`."""
        self._kept.pop(transaction, None)

    # Records

    def write(self, table: TableName, records: Iterable[Record], gtid: str | None) -> None:
        """See :class:`RecordSink`."""
        start = b'{"table":' + json.dumps(str(table), ensure_ascii=False).encode() + b',"key":'
        for record in records:
            if record.value is None:
                continue
            if self.is_full:
                self._send_part(gtid)
            change = start + (record.key or b"null") + b"," + record.value[1:]
            size = record.value.rindex(b',"source":{')
            self._changes.append((change, size))
            self._size += size

    def reach(self, progress: RecordProgress, gtid: str | None) -> None:
        """See :class:`RecordSink`."""
        self._reached = _End(progress, gtid, len(self._changes))

    def commit(self) -> None:
        """See :class:`RecordSink`."""
        is_open = self.is_open
        if is_open:
            self._send(len(self._changes), self._reached.gtid)
        self._pass(now=not is_open)

    def _pass(self, *, now: bool = False) -> None:
        """Everything up to the end that was reached has been taken."""
        self.progress = self._reached.progress
        self._first = self._next = self._sent + 1
        self.ends_with = None
        # If this is lost, the next runner sends the last request once more.
        self._note(now=now)

    def _send_part(self, gtid: str | None) -> None:
        """Send a part of a transaction that is too large for one request."""
        if gtid is not None and self._reached.changes:
            # The transactions before are complete. Each request for a part belongs to this one alone.
            self._send(self._reached.changes, self._reached.gtid)
            self._pass()
            self._reached = replace(self._reached, changes=0)
        if self.is_full:
            self._send(len(self._changes), gtid)

    def _send(self, count: int, gtid: str | None) -> None:
        """Send the first changes: of transactions up to ``gtid``, or of the first copy.

        Rows of the first copy may be others when they are read again, so they never get the same number.
        """
        number = self._next if gtid is not None else self._sent + 1
        self.ends_with = gtid
        self._sent = max(self._sent, number)
        self._note(now=True)
        changes, self._changes = self._changes[:count], self._changes[count:]
        self._size = sum(size for _, size in self._changes)
        start = json.dumps({"task": self._task, "number": number}, ensure_ascii=False)[:-1].encode()
        try:
            self._client.post(
                start + b',"changes":[' + b",".join(change for change, _ in changes) + b"]}", f"{self._task}-{number}"
            )
        except ConflictError:
            if number == self._first:
                # None of these changes was taken, so they may come in other requests.
                self.ends_with = None
                self._note(now=True)
            raise
        self._next = number + 1

    def _note(self, *, now: bool) -> None:
        """Tell the next runner how to continue."""
        progress = self.progress
        assert progress.position is not None
        content = {
            "position": progress.position.to_json(),
            "copies": copies_to_json(progress.copies),
            "read_from": progress.read_from and progress.read_from.to_json(),
            "patterns": progress.patterns,
            "first": self._first if self.ends_with is not None else self._sent + 1,
            "sent": self._sent,
            "ends_with": self.ends_with,
        }
        self._notes.write(json.dumps(content, ensure_ascii=False), now=now)


def _progress(stored: Mapping[str, Any]) -> RecordProgress:
    if not stored:
        return RecordProgress()
    read_from = stored["read_from"]
    return RecordProgress(
        Position.from_json(stored["position"]),
        copies_from_json(stored["copies"]),
        Position.from_json(read_from) if read_from else None,
        stored.get("patterns"),
    )
