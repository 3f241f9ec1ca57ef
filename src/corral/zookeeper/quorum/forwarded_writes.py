"""The writes of a learner's clients: sent to the leader, and answered when the committed transaction comes back."""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Final

from corral.jute.errors import ErrorCode
from corral.jute.extensions import QUORUM
from corral.jute.ops import CLOSE_SESSION, CREATE_SESSION, ERROR, SYNC
from corral.system.native import NATIVE, Shared, shared_with_c
from corral.zookeeper.quorum.held_clients import MOVE_XID, Unanswered
from corral.zookeeper.quorum.packets import PacketReader, decode_request, encode_identities, pack_request
from corral.zookeeper.server.pipeline import flush_all, reply_to_sync
from corral.zookeeper.storage.replay import apply_entry, digest_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from corral.system.clock import Clock
    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.stats import ServerStats
    from corral.zookeeper.tree.acl import Identity
    from corral.zookeeper.tree.datatree import DataTree
    from corral.zookeeper.tree.watches import WatchTables

log = logging.getLogger(__name__)

_apply_run: Final = None if NATIVE is None else NATIVE.apply_run
"""Applies and answers transactions as long as they are plain; see ``native/zookeeper/replay.c``."""


@shared_with_c("in_awaited")
class _Awaited:
    """A request that was sent to the leader. ``reply`` is (zxid, error, body) once it is known."""

    __slots__ = ("connection", "operation", "packet", "reply", "since_ms", "xid")

    # Bypassed by C
    def __init__(self, connection: Connection, xid: int, operation: int, since_ms: int, packet: bytes) -> None:
        self.connection: Shared[Connection] = connection
        self.xid: Shared[int] = xid
        self.operation: Shared[int] = operation
        self.since_ms: Shared[int] = since_ms
        self.packet: Shared[bytes] = packet
        """The REQUEST, which the next leader may need."""
        self.reply: Shared[tuple[int, int, bytes] | None] = None


@shared_with_c("in_writes")
class ForwardedWrites:
    """Sends writes to the leader, applies committed transactions, and answers the clients."""

    __slots__ = (
        "_after_batch",
        "_afterwards",
        "_awaited",
        "_clock",
        "_digests",
        "_is_stopped",
        "_now_ms",
        "_send",
        "_session_ended",
        "_session_moved",
        "_session_opened",
        "_stats",
        "_syncs",
        "_took",
        "_tree",
        "_watches",
        "closing",
        "digest_differs",
        "dirty",
        "outstanding",
    )

    def __init__(
        self,
        *,
        tree: DataTree,
        watches: WatchTables,
        clock: Clock,
        stats: ServerStats,
        digests: bool,
        send: Callable[[bytes], None],
        after_batch: Callable[[], None] | None,
        session_opened: Callable[[Connection | None, int], None],
        session_ended: Callable[[Connection | None, int, int], None],
        session_moved: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._watches = watches
        self._clock: Shared[Clock] = clock
        self._stats = stats
        self._digests = digests
        self._after_batch = after_batch
        self._session_opened = session_opened
        self._session_ended = session_ended
        self._session_moved = session_moved
        self._send: Shared[Callable[[bytes], None]] = send
        self._tree = tree
        self.closing: set[int] = set()
        self.outstanding: Shared[int] = 0
        self.dirty: Shared[dict[Connection, None]] = {}
        self._awaited: Shared[dict[int, deque[_Awaited]]] = {}
        """The requests of each session, in order."""
        self._afterwards: Shared[dict[int, list[Callable[[], None]]]] = {}
        """What to call once a session waits for no answer any more."""
        self._syncs: deque[tuple[int, _Awaited, bytes]] = deque()
        """The syncs of all sessions, in order: session, request and its body."""
        self._now_ms: Shared[int] = 0
        """Wall clock time when the transactions arrived that are applied now."""
        self._took: Shared[dict[int, int]] = {}
        """How many writes took how many ms, for answers that are not in the metrics yet."""
        self._is_stopped = False
        self.digest_differs = False
        """Whether the tree's digest differed from the leader's after the last transaction that had one."""

    @property
    def zxid(self) -> int:
        """The last applied transaction."""
        return self._tree.last_zxid

    @property
    def is_settled(self) -> bool:
        """Never, because clients of other members write as well."""
        return False

    @property
    def busy(self) -> bool:
        """Whether a client waits for an answer of the leader."""
        return self.outstanding > 0

    def after_writes_of(self, session_id: int, call: Callable[[], None]) -> bool:
        """Call when all requests of a session are answered. If they are already, return False without a call."""
        if session_id not in self._awaited:
            return False
        self._afterwards.setdefault(session_id, []).append(call)
        return True

    def open_session(self, session_id: int, timeout_ms: int) -> None:
        """Nothing to do: the leader keeps the sessions."""

    def stop(self) -> None:
        """Apply and answer nothing more."""
        self._is_stopped = True

    def unanswered(self) -> Iterator[Unanswered]:
        """The requests that the leader has not answered, in the order of each session."""
        waiting = [waits for queue in self._awaited.values() for waits in queue if waits.reply is None]
        reader = PacketReader()
        reader.feed(b"".join([waits.packet for waits in waiting]))
        reader.data_max_bytes = reader.unread_bytes
        for waits, (_, _, data, identities) in zip(waiting, reader.packets(), strict=True):
            _, xid, op, body = decode_request(data)
            yield Unanswered(waits.connection, xid, op, body, identities or (), waits.since_ms)

    # Twin in C: forward_request in native/zookeeper/forwarding.c
    def submit(
        self,
        connection: Connection | None,
        session_id: int,
        xid: int,
        op: int,
        body: bytes,
        identities: Sequence[Identity],
    ) -> ErrorCode | None:
        """Send a request to the leader."""
        request = pack_request(session_id, xid, op, body, None if op == CREATE_SESSION else identities)
        if connection is None:
            self._send(request)
            return None
        waits = _Awaited(connection, xid, op, self._clock.wall_ms(), request)
        if op == SYNC:
            if reply_to_sync(body) is None:
                return ErrorCode.MARSHALLING_ERROR
            self._syncs.append((session_id, waits, body))
        queue = self._awaited.get(session_id)
        if queue is None:
            queue = self._awaited[session_id] = deque()
        queue.append(waits)
        self.outstanding += 1
        self._send(request)
        return None

    def apply(self, transactions: list[tuple[int, bytes]]) -> None:
        """Apply committed transactions, notify watchers, and answer the clients that wait for them."""
        if self._is_stopped:
            return
        self._now_ms = self._clock.wall_ms()
        tree, watches = self._tree, self._watches
        changes, awaited = tree.changes, self._awaited
        digests = self._digests
        index = 0
        while index < len(transactions):
            if _apply_run is not None:
                begun, index = index, _apply_run(self, tree, transactions, index, watches)
                if digests and index > begun:
                    # A digest that differs once differs after all later transactions, too.
                    self._check_digest(*transactions[index - 1])
                if index == len(transactions):
                    break
            zxid, entry = transactions[index]
            index += 1
            # An answer may let a waiting read go on, which sets a watch: check before each transaction.
            tree.notes_changes = bool(watches.watchers)
            session_id, xid, kind, error, reply = apply_entry(tree, zxid, entry)
            if digests and kind != ERROR:
                self._check_digest(zxid, entry)
            if changes:
                watches.trigger(changes, zxid)
                changes.clear()
            if xid == MOVE_XID and error == ErrorCode.SESSION_MOVED:
                self._session_moved(session_id)
                continue
            waits = self._find(session_id, xid) if session_id in awaited else None
            if kind == CREATE_SESSION and waits is not None and waits.operation != CREATE_SESSION:
                # A local session became one of the ensemble. Its client waits for another request.
                waits = None
            if waits is not None:
                waits.reply = (zxid, error, reply)
            if kind == CREATE_SESSION:
                self._session_opened(waits.connection if waits else None, session_id)
            elif kind == CLOSE_SESSION:
                self._session_ended(waits.connection if waits else None, session_id, xid)
            if waits is not None:
                self._answer(session_id)

    def _check_digest(self, zxid: int, entry: bytes) -> None:
        """Compare the tree's digest with the leader's. A tree that was fuzzy is complete since UPTODATE."""
        digest = digest_of(entry)
        if digest is None or self.digest_differs == (digest != self._tree.digest):
            return
        self.digest_differs = not self.digest_differs
        if self.digest_differs:
            self._stats.count("digest_mismatches_count")
            log.error("digest after zxid %#x is %d, but %d on the leader", zxid, self._tree.digest, digest)

    def synced(self, data: bytes | None) -> None:
        """The leader has answered the oldest sync. ``data`` is QUORUM if a quorum has confirmed that it led."""
        if self._syncs:
            self._now_ms = self._clock.wall_ms()
            session_id, waits, body = self._syncs.popleft()
            waits.reply = (self.zxid, 0, reply_to_sync(body, by_quorum=data == QUORUM) or b"")
            self._answer(session_id)

    # Bypassed by C
    def _find(self, session_id: int, xid: int) -> _Awaited | None:
        """The request that a transaction answers; None if the client sent it through another member."""
        for waits in self._awaited[session_id]:
            if waits.reply is None and waits.operation != SYNC:
                return waits if waits.xid == xid else None
        return None

    def _answer(self, session_id: int) -> None:
        """Answer the requests of a session in order, up to the first without a reply."""
        queue, now_ms, took = self._awaited[session_id], self._now_ms, self._took
        while queue and (reply := queue[0].reply) is not None:
            waits = queue.popleft()
            self.outstanding -= 1
            connection = waits.connection
            took_ms = now_ms - waits.since_ms
            if waits.operation != SYNC:
                took[took_ms] = took.get(took_ms, 0) + 1
            if connection.closed or waits.operation in (CREATE_SESSION, CLOSE_SESSION):
                continue
            if reply[1] == ErrorCode.SESSION_MOVED:
                connection.abort()
                continue
            connection.answer_write(waits.xid, *reply, took_ms)
            self.dirty[connection] = None
        if not queue:
            del self._awaited[session_id]
            for call in self._afterwards.pop(session_id, ()):
                call()

    def flush(self) -> None:
        """Send what is queued for clients, and let requests go on that waited for the writes of others."""
        dirty, self.dirty = self.dirty, {}
        flush_all(dirty)
        for took_ms, count in self._took.items():
            self._stats.note("updatelatency", took_ms, count)
        self._took.clear()
        if self._after_batch is not None:
            self._after_batch()


if NATIVE is not None:
    NATIVE.use_forwarding_objects(deque, encode_identities)
