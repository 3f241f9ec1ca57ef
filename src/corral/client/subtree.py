"""Follows the newest state of each znode of a subtree.

A recursive watch reports which znodes have changed, and each of them is read. After a lost connection, events may be
missing. Then the subtree is walked: for a known znode only the stat is requested, and then the data if its mzxid has
changed, and the children if its pzxid has changed.

A read may return a newer state than the one that caused the event. So a change is delivered only when no older change
of another znode remains to be read. All changes are then delivered in the order of their zxids, if the events have
zxids (since ZooKeeper 3.9).
"""

from __future__ import annotations

import asyncio
import logging
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from corral.client.errors import ClientClosedError, ConnectionLoss, NoAuthError, NoNodeError, SessionExpired
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.states import State
from corral.client.watches import EventKind, WatchEvent

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence

    from corral.client.client import Client
    from corral.client.results import Znode
    from corral.client.watch import Watch

_T = TypeVar("_T")

_WINDOW: Final = 1000
"""Requests in flight at once while many znodes are read."""

log = logging.getLogger("corral.client")


class ChangeKind(Enum):
    """What happened to a znode."""

    PUT = "put"
    """The znode exists, and was not known before."""
    UPDATE = "update"
    """The data has been set."""
    REMOVE = "remove"
    RESYNCHRONISED = "resynchronised"
    """The connection was lost. The next changes are newest states; intermediate ones may be missing."""


@with_kazoo_hints
class Change(NamedTuple):
    """A change of one znode."""

    kind: ChangeKind
    path: str
    znode: Znode | None
    """The new state; None after a removal."""
    zxid: int
    """The transaction of the change. For a removal that was found after a lost connection: the newest transaction that
    may have done it. -1 if it is not known."""
    previous: Znode | None = None
    """The previous state. Only a cache knows it."""


class _Pending(NamedTuple):
    first_zxid: int
    """The transaction of the oldest event that has not been handled."""
    last: WatchEvent


class SubtreeReader:
    """Calls ``deliver`` with each change from start to close, and ``ended`` after the last one."""

    def __init__(self, client: Client, path: str, deliver: Callable[[Change], None], ended: Callable[[], None]) -> None:
        self._client = client
        self.path = path
        self._deliver = deliver
        self._ended = ended
        self._watch: Watch = client.watch(path, recursive=True, callback=self._take)
        self._known: dict[str, int] = {}
        """The mzxid of each delivered znode."""
        self._listed: dict[str, int] = {}
        """The pzxid for which the children of a znode are known. Znodes without one are listed during the next walk."""
        self._children: dict[str, dict[str, None]] = {}
        self._pending: dict[str, _Pending] = {}
        self._ready: dict[str, Change] = {}
        self._must_walk = True
        self._must_verify = False
        self._has_walked = False
        self._woken = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._runner: asyncio.Task[None] | None = None
        self._is_closed = False
        self.failure: Exception | None = None
        """The error that ended it."""

    # Life

    async def start(self) -> None:
        """Set the watch and read the subtree, which need not exist. Raises what the reads raise."""
        if self._is_closed or self._runner is not None:
            raise RuntimeError("cannot be started twice; make another one")
        self._is_closed = True
        await self._watch.start()
        self._is_closed = False
        self._client.on_state(self._follow_state)
        self._runner = asyncio.get_running_loop().create_task(self._run(), name=f"corral-subtree {self.path}")
        try:
            await self.up_to_date()
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        """End it and its watch."""
        if self._is_closed:
            return
        self._is_closed = True
        self._client.off_state(self._follow_state)
        if self._runner is not None:
            self._runner.cancel()
            await asyncio.wait([self._runner])
        self._is_idle.set()
        self._ended()
        await self._watch.close()

    @property
    def has_begun(self) -> bool:
        """Whether it has been started, even if it is over by now."""
        return self._runner is not None

    @property
    def is_over(self) -> bool:
        """Whether no more changes will be delivered."""
        return self._is_closed or self.failure is not None

    @property
    def is_up_to_date(self) -> bool:
        """Whether all known changes have been delivered, and there is a connection."""
        return self._is_idle.is_set() and self._client.state.is_connected and not self.is_over

    async def up_to_date(self) -> None:
        """Wait until all known changes have been delivered."""
        await self._is_idle.wait()
        if self.failure is not None:
            raise self.failure
        if self._is_closed:
            raise ClientClosedError(f"{self.path}: closed")

    async def verify(self) -> None:
        """Find and deliver also the changes that ACLs have hidden from the watch."""
        if not self.is_over:
            self._must_verify = True
            self._is_idle.clear()
            self._woken.set()
        await self.up_to_date()

    def children(self, path: str) -> Iterable[str]:
        """The names of a znode's known children."""
        return self._children.get(path, ())

    def _follow_state(self, state: State) -> None:
        if state is State.CLOSED:
            self._end(ClientClosedError("the client is closed"))

    def _end(self, failure: Exception) -> None:
        if not self.is_over:
            self.failure = failure
            self._woken.set()
            self._is_idle.set()
            self._ended()

    # Events

    def _take(self, event: WatchEvent) -> None:
        if event.kind is EventKind.MISSED:
            self._must_walk = True
        else:
            pending = self._pending.get(event.path)
            self._pending[event.path] = _Pending(event.zxid if pending is None else pending.first_zxid, event)
        self._is_idle.clear()
        self._woken.set()

    async def _run(self) -> None:
        while True:
            try:
                while self._must_walk or self._pending or self._ready or self._must_verify:
                    if self._must_walk or not (self._pending or self._ready):
                        has_missed = self._must_walk
                        self._must_walk = self._must_verify = False
                        await self._walk(has_missed=has_missed)
                    else:
                        await self._read_pending()
                    self._deliver_ready()
            except (ConnectionLoss, SessionExpired):
                # The walk finds again what was being read.
                self._must_walk = True
                await self._client.connected()
                continue
            except Exception as error:
                log.exception("%s can no longer be followed", self.path)
                self._end(error)
                return
            self._woken.clear()
            self._is_idle.set()
            await self._woken.wait()
            if self.failure is not None:
                return

    async def _read_pending(self) -> None:
        pending, self._pending = self._pending, {}
        paths = []
        try:
            for path, (_, last) in pending.items():
                if last.kind is EventKind.DELETED:
                    self._ready[path] = Change(ChangeKind.REMOVE, path, None, last.zxid)
                else:
                    paths.append(path)
            async for path, znode in _in_windows(paths, self._client.get):
                if znode is None:
                    # It was deleted after the event. The event of the deletion has arrived by now.
                    self._ready[path] = Change(ChangeKind.REMOVE, path, None, pending[path].last.zxid)
                else:
                    self._ready[path] = Change(ChangeKind.PUT, path, znode, znode.stat.mzxid)
        except BaseException:
            self._must_walk = True
            raise

    # The walk

    async def _walk(self, *, has_missed: bool) -> None:
        """Find all differences between the subtree and the known states. ``has_missed``: a connection was lost."""
        # These events are older than what the walk finds, and must not be taken for newer.
        self._pending.clear()
        if self._ready:
            # Children that have not been delivered are missing in the known lists.
            self._listed.clear()
        differences: dict[str, Change] = {}
        seen: set[str] = set()
        pzxids: dict[str, int] = {}
        level = [self.path]
        while level:
            below: list[str] = []
            changed: list[str] = []
            unlisted: list[str] = []
            async for path, stat in _in_windows(level, self._client.exists):
                if stat is None:
                    # If only its ACL hides the znode, its children may still be readable.
                    below.extend(_join(path, name) for name in self.children(path))
                    continue
                seen.add(path)
                pzxids[path] = stat.pzxid
                if self._known.get(path) != stat.mzxid:
                    changed.append(path)
                # A child that was left out may be readable by now, which changes no pzxid.
                if self._listed.get(path) == stat.pzxid and len(self._children.get(path, ())) == stat.num_children:
                    below.extend(_join(path, name) for name in self.children(path))
                elif stat.num_children:
                    unlisted.append(path)
            async for path, znode in _in_windows(changed, self._client.get):
                if znode is None:
                    seen.discard(path)
                else:
                    differences[path] = Change(ChangeKind.PUT, path, znode, znode.stat.mzxid)
            async for path, listing in _in_windows(unlisted, self._client.get_listing):
                if listing is not None:
                    pzxids[path] = listing.stat.pzxid
                    below.extend(_join(path, name) for name in listing.names)
            level = below
        for path in self._known.keys() - seen:
            differences[path] = Change(ChangeKind.REMOVE, path, None, _removed_at(path, pzxids))
        if differences and has_missed and self._has_walked:
            self._deliver(Change(ChangeKind.RESYNCHRONISED, self.path, None, self._client.last_zxid))
        self._has_walked = True
        self._listed = pzxids
        self._ready = differences

    # Delivery

    def _deliver_ready(self) -> None:
        """Deliver the changes that are older than all events still to be handled."""
        limit = min((each.first_zxid for each in self._pending.values()), default=-1)
        due = [change for change in self._ready.values() if limit < 0 or change.zxid < limit]
        due.sort(key=_order)
        for change in due:
            del self._ready[change.path]
            if change.znode is None:
                self._remove(change)
            else:
                self._put(change, change.znode)

    def _put(self, change: Change, znode: Znode) -> None:
        path, mzxid = change.path, znode.stat.mzxid
        known = self._known.get(path)
        if known == mzxid:
            return
        self._known[path] = mzxid
        if known is not None:
            self._deliver(change._replace(kind=ChangeKind.UPDATE))
            return
        if not znode.stat.num_children:
            self._listed.setdefault(path, znode.stat.pzxid)
        if path != self.path:
            parent, _, name = path.rpartition("/")
            self._children.setdefault(parent or "/", {})[name] = None
        self._deliver(change)

    def _remove(self, change: Change) -> None:
        path = change.path
        if self._known.pop(path, None) is None:
            return
        self._listed.pop(path, None)
        if path != self.path:
            parent, _, name = path.rpartition("/")
            siblings = self._children.get(parent or "/", {})
            siblings.pop(name, None)
            if not siblings:
                self._children.pop(parent or "/", None)
        self._deliver(change)


async def _in_windows(
    paths: Sequence[str], read: Callable[[str], Awaitable[_T | None]]
) -> AsyncIterator[tuple[str, _T | None]]:
    """Read each of ``paths``, many at once. The result is None for a znode that does not exist or may not be read."""
    for first in range(0, len(paths), _WINDOW):
        window = paths[first : first + _WINDOW]
        answers = await asyncio.gather(*[read(path) for path in window], return_exceptions=True)
        for path, answer in zip(window, answers, strict=True):
            if isinstance(answer, NoAuthError):
                log.warning("%s is left out: this client may not read it", path)
            if isinstance(answer, (NoNodeError, NoAuthError)):
                yield path, None
            elif isinstance(answer, BaseException):
                raise answer
            else:
                yield path, answer


def _join(path: str, name: str) -> str:
    return f"/{name}" if path == "/" else f"{path}/{name}"


def _removed_at(path: str, pzxids: dict[str, int]) -> int:
    """The newest transaction that may have removed ``path``, according to the pzxid of its nearest known ancestor."""
    while path != "/":
        path = path[: path.rindex("/")] or "/"
        if path in pzxids:
            return pzxids[path]
    return -1


def _order(change: Change) -> tuple[int, bool, int]:
    """Sorts changes by transaction. Within a transaction, removals come first, children before parents; then creations,
    parents before children."""
    depth = change.path.count("/")
    return (change.zxid, change.znode is not None, depth if change.znode is not None else -depth)
