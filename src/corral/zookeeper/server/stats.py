"""What the server counts about itself (source: ServerStats, BufferStats).

Counting is done per wake-up of a connection or per batch of writes, because counting each request would cost as much as
serving it.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from corral.jute.ops import EventType
from corral.system.metrics.instruments import (
    COUNTERS,
    DISTRIBUTIONS,
    STILL_COUNTERS,
    STILL_DISTRIBUTIONS,
    STILL_SUMMARIES,
    SUMMARIES,
    Distribution,
    HandshakeCounts,
    Summary,
)
from corral.system.native import Shared, shared_with_c
from corral.zookeeper.server.details import LABELLED, Details

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.zookeeper.storage.recovery import Recovered

_WATCHERS_TOLD: Final = {
    EventType.NODE_CREATED: "node_created_watch_count",
    EventType.NODE_DELETED: "node_deleted_watch_count",
    EventType.NODE_DATA_CHANGED: "node_changed_watch_count",
    EventType.NODE_CHILDREN_CHANGED: "node_children_watch_count",
}


_BATCH_KINDS_MAX: Final = 1000
"""Batches with more different figures than this are added up at once, so that counting them needs little memory."""
_LENGTH_BYTES: Final = 4
_REPLY_HEADER_BYTES: Final = 16
_NOTIFICATION: Final = b"\xff\xff\xff\xff"
"""The xid of watch events."""


@shared_with_c("in_sizes")
class ReplySizes:
    """Bytes of the last, smallest and largest reply; -1 before the first.

    Of several replies in one write, only the last one counts.
    """

    __slots__ = ("largest", "last", "smallest")

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.last: Shared[int] = -1
        self.smallest: Shared[int] = -1
        self.largest: Shared[int] = -1

    def add(self, size: int) -> None:
        self.last = size
        if size > self.largest:
            self.largest = size
        if self.smallest < 0 or size < self.smallest:
            self.smallest = size


class _Batches:
    """How many batches of writes had the same figures: one dict entry costs less than moving nine summaries."""

    __slots__ = ("commits", "flushes")

    def __init__(self) -> None:
        self.commits: dict[tuple[int, int, int], int] = {}
        self.flushes: dict[tuple[int, int, int, int], int] = {}

    def clear(self) -> None:
        self.commits.clear()
        self.flushes.clear()


@shared_with_c("in_stats")
class ServerStats:
    """Counters of one server since its start or the last ``srst``."""

    __slots__ = (
        "_batches",
        "answered_at_once",
        "auth_failed",
        "bytes_received",
        "bytes_sent",
        "counters",
        "details",
        "handshakes",
        "latency",
        "packets_received",
        "packets_sent",
        "plain_connections",
        "quota_refusals",
        "read_latency",
        "reply_sizes",
        "slow_syncs",
        "started_ms",
        "summaries",
        "watch_bytes",
        "watch_events",
    )

    def __init__(self, started_ms: int) -> None:
        self.started_ms = started_ms
        self.latency: Shared[Summary] = Summary()
        """Milliseconds between the arrival of a request and its reply, of all requests."""
        self.reply_sizes: Shared[ReplySizes] = ReplySizes()
        self.counters: dict[str, int] = dict.fromkeys(COUNTERS, 0)
        self.summaries: dict[str, Summary] = {name: Summary() for name in sorted(SUMMARIES)}
        self.summaries |= {name: Distribution() for name in sorted(DISTRIBUTIONS)}
        self.read_latency: Shared[Summary] = self.summaries["readlatency"]
        self.answered_at_once: Shared[int] = 0
        """Replies that took no time, not yet in the figures: see :meth:`settle`."""
        self._batches = _Batches()
        """Not yet in the figures either."""
        self.details = Details()
        self.quota_refusals: Counter[str] = Counter()
        """Requests that hard quotas refused, by top-level znode."""
        self.auth_failed = 0
        self.handshakes = HandshakeCounts()
        self.plain_connections: Counter[str] = Counter()
        """Connections without TLS, as ``local`` and ``remote``."""
        self.slow_syncs = Summary()
        """The syncs of the log that took longer than ``fsync.warningthresholdms``."""
        self.packets_received: Shared[int] = 0
        self.packets_sent: Shared[int] = 0
        self.bytes_received: Shared[int] = 0
        self.bytes_sent: Shared[int] = 0
        """Bytes of replies and of watch events."""
        self.watch_bytes: Shared[int] = 0
        """Bytes of watch events, without the length in front of each."""
        self.watch_events: Shared[int] = 0

    def share(self, other: ServerStats) -> None:
        """Use the counters of ``other``: a member counts over all its terms, and each term has its own server."""
        self._batches = other._batches
        self.counters = other.counters
        self.summaries = other.summaries
        self.read_latency = other.read_latency
        self.details = other.details
        self.handshakes = other.handshakes
        self.plain_connections = other.plain_connections
        self.slow_syncs = other.slow_syncs

    def reset(self) -> None:
        """Reset the figures, as the admin command ``srst`` does."""
        self.answered_at_once = 0
        self._batches.clear()
        self.latency.reset()
        self.reply_sizes.reset()
        self.packets_received = self.packets_sent = 0
        self.bytes_received = self.bytes_sent = 0
        self.watch_bytes = self.watch_events = 0
        self.quota_refusals.clear()
        self.details.reset()
        self.handshakes.failed = 0
        for name in self.counters:
            self.counters[name] = 0
        for summary in self.summaries.values():
            summary.reset()

    def count(self, name: str, by: int = 1) -> None:
        """Move one of :data:`corral.system.metrics.instruments.COUNTERS`."""
        self.counters[name] += by

    def note(self, name: str, value: float, count: int = 1) -> None:
        """Add to one of the summaries that move here, ``count`` times the same."""
        self.summaries[name].add(int(value), count)

    def quota_exceeded(self, namespace: str) -> None:
        """A hard quota refused a request below this top-level znode."""
        self.quota_refusals[namespace] += 1

    def recovered(self, recovered: Recovered) -> None:
        """The database was loaded."""
        self.counters["digest_mismatches_count"] += recovered.digest_mismatches
        self.note("dbinittime", recovered.snapshot_ms + recovered.replay_ms)
        if not recovered.is_new:
            self.note("startup_snap_load_time", recovered.snapshot_ms)
            self.note("startup_txns_load_time", recovered.replay_ms)
            self.note("startup_txns_loaded", recovered.transactions)

    def settle(self) -> None:
        """Add to the figures what is counted apart because it happens all the time; call it before reading them."""
        self._settle_batches()
        count, self.answered_at_once = self.answered_at_once, 0
        if count:
            self.packets_sent += count
            self.latency.add(0, count)
            self.read_latency.add(0, count)

    def answered(self, latency_ms: int, count: int) -> None:
        """Count ``count`` replies that took ``latency_ms``."""
        self.packets_sent += count
        self.latency.add(latency_ms, count)

    # Twin in C: note_sizes in native/zookeeper/flush.c
    def sent(self, size: int, pieces: list[bytes]) -> None:
        """Count one write of ``size`` bytes to a client; ``pieces`` are headers and bodies of replies, and events."""
        self.bytes_sent += size
        first, last = pieces[0], pieces[-1]
        if int.from_bytes(first[:4], "big") + _LENGTH_BYTES == size:
            if first[4:8] != _NOTIFICATION:
                self.reply_sizes.add(size - _LENGTH_BYTES)
            return
        if len(pieces) > 1 and int.from_bytes(pieces[-2][:4], "big") == _REPLY_HEADER_BYTES + len(last):
            self.reply_sizes.add(_REPLY_HEADER_BYTES + len(last))
        elif last[4:8] != _NOTIFICATION:
            self.reply_sizes.add(int.from_bytes(last[:4], "big"))

    def event_sent(self, size: int) -> None:
        """Count an event of ``size`` bytes, its length field not included."""
        self.packets_sent += 1
        self.watch_events += 1
        self.watch_bytes += size

    def watchers_told(self, event: EventType, count: int) -> None:
        """Count the watchers that were notified of one event."""
        self.summaries[_WATCHERS_TOLD[event]].add(count)

    def note_commit(self, size: int, own: int, waited_ms: int) -> None:
        """Count a committed batch of ``size`` writes, ``own`` of them from clients that are connected here.

        ``waited_ms`` is the time since the oldest was submitted. It is counted for all of them.
        """
        commits, key = self._batches.commits, (size, own, waited_ms)
        commits[key] = commits.get(key, 0) + 1
        if len(commits) > _BATCH_KINDS_MAX:
            self._settle_batches()

    def note_flush(self, size: int, waited_ms: int, fsync_ms: int, write_ms: int) -> None:
        """Count a batch of ``size`` writes that the log has on disk; ``write_ms`` is the time since it was handed over.

        ``waited_ms`` is the age of the oldest. It is counted for all of them.
        """
        flushes, key = self._batches.flushes, (size, waited_ms, fsync_ms, write_ms)
        flushes[key] = flushes.get(key, 0) + 1
        if len(flushes) > _BATCH_KINDS_MAX:
            self._settle_batches()

    def _settle_batches(self) -> None:
        """Add the counted batches to the figures."""
        summaries, counters = self.summaries, self.counters
        for (size, own, waited_ms), count in self._batches.commits.items():
            if own:
                summaries["updatelatency"].add(waited_ms, own * count)
            summaries["propagation_latency"].add(waited_ms, size * count)
            counters["prep_processor_request_queued"] += size * count
        for (size, waited_ms, fsync_ms, write_ms), count in self._batches.flushes.items():
            summaries["sync_processor_queue_and_flush_time_ms"].add(waited_ms, size * count)
            counters["sync_processor_request_queued"] += size * count
            summaries["sync_processor_batch_size"].add(size, count)
            summaries["fsynctime"].add(fsync_ms, count)
            summaries["sync_process_time"].add(write_ms, count)
            summaries["sync_processor_queue_flush_time_ms"].add(write_ms, count)
        self._batches.clear()

    def figures(self) -> Iterator[tuple[str, object]]:
        """All counters and summaries for ``mntr``, by name."""
        counters = self.counters | {
            "bytes_received_count": self.bytes_received,
            "response_bytes": self.bytes_sent - self.watch_bytes - self.watch_events * _LENGTH_BYTES,
            "unsuccessful_handshake": self.handshakes.failed,
            "watch_bytes": self.watch_bytes,
        }
        for name in sorted(COUNTERS | STILL_COUNTERS):
            yield name, counters.get(name, 0)
        for name, count in sorted(self.quota_refusals.items()):
            yield f"{name}_quota_exceeded_error_per_namespace", count
        for name in sorted(SUMMARIES | STILL_SUMMARIES):
            yield from self.summaries.get(name, _NO_SUMMARY).figures(name)
        for name in sorted(DISTRIBUTIONS | STILL_DISTRIBUTIONS):
            yield from self.summaries.get(name, _NO_DISTRIBUTION).figures(name)

    def labelled_figures(self) -> Iterator[tuple[str, object]]:
        """The metrics with a label for ``mntr``: its value is a part of the name."""
        for name in LABELLED:
            for label, summary in self.details.figures(name):
                yield from summary.figures(f"{label}_{name}")


_NO_SUMMARY: Final = Summary()
_NO_DISTRIBUTION: Final = Distribution()
