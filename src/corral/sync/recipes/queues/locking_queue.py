"""The blocking twins of :mod:`corral.recipes.queues.locking_queue`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.queues.locking_queue import ClaimedItem as AsyncClaimedItem
from corral.recipes.queues.locking_queue import LockingQueue as AsyncLockingQueue
from corral.recipes.queues.queue import DEFAULT_PRIORITY
from corral.sync.client import Client
from corral.sync.lifetimes import Closable
from corral.sync.recipes.ownership import Held
from corral.sync.states import Session

if TYPE_CHECKING:
    from collections.abc import Iterable
    from random import Random
    from types import TracebackType

    from corral.client import Created


__all__ = [
    "ClaimedItem",
    "LockingQueue",
]


class ClaimedItem(Held, of=AsyncClaimedItem):
    """An item that is being processed. The end of the block acknowledges it; an exception returns it to the queue.

    It is also a :class:`~corral.sync.recipes.Held`: it has a fencing token, and notices its loss. If the session
    ends, another taker gets the item.
    """

    _original: AsyncClaimedItem

    def __init__(self, zk: Client, session: Session, claim: Created, entry: str, data: bytes) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncClaimedItem, zk._original, session._original, claim, entry, data))

    @property
    def data(self) -> bytes:
        return self._original.data

    def ack(self) -> None:
        """Acknowledge the item, which deletes it. Returns when it is deleted.

        Without a connection this waits for one until the session ends. If the call is cancelled, the acknowledgement
        continues in the background.

        Raises OwnershipLostError if the session has ended. The item will be delivered again, unless the session ended
        during the acknowledgement.
        """
        self._portal.call(self._original.ack)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._portal.end_block(self._original.__aexit__, kind, error, trace)


class LockingQueue(Closable, of=AsyncLockingQueue):
    """Delivers each item until it has been processed::

        queue = corral.sync.recipes.LockingQueue(zk, "/jobs")
        with queue.take() as item:
            process(item.data)

    Each item is delivered at least once. It is delivered again if its taker dies, loses its session or fails, even
    if the work was done and only the acknowledgement is missing. Two takers can have the same item only if the
    session of one has ended; its ``token`` is the smaller one.

    Items are taken by priority, and then in the order in which they were put. An item that is delivered again keeps
    its place. Takers that try to take the same item choose among the first few of the same priority.
    """

    _original: AsyncLockingQueue

    def __init__(self, zk: Client, path: str, *, name: str | None = None, random: Random | None = None) -> None:
        """Prepare it; nothing is sent. ``name`` is written into the claims, for people to read."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncLockingQueue, zk._original, path, name=name, random=random))

    @property
    def path(self) -> str:
        return self._original.path

    def __bool__(self) -> bool:
        """Return True, with a warning: an empty queue of kazoo is false."""
        return self._original.__bool__()

    def close(self) -> None:
        """Remove this object's watches and receipts. The queue and its items stay. Without this call, they end with the
        session.
        """
        self._portal.leave(self._original.close)

    def size(self) -> int:
        """The number of items that the client's server knows of, including those that are being processed."""
        return self._portal.call(self._original.size)

    def put(self, item: bytes, priority: int = DEFAULT_PRIORITY) -> None:
        """Add an item, exactly once. ``priority`` is from 0 (first) to 999. Otherwise like :meth:`Queue.put
        <corral.sync.recipes.Queue.put>`.
        """
        self._portal.call(self._original.put, item, priority)

    def put_many(self, items: Iterable[bytes], priority: int = DEFAULT_PRIORITY) -> None:
        """Add all items or none, with the same priority. All must fit into one request. Raises as :meth:`put`."""
        self._portal.call(self._original.put_many, items, priority)

    def take(self, *, timeout: float | None = None) -> ClaimedItem:
        """Claim the next item that no taker processes. Waits for one; raises TimeoutError after ``timeout`` seconds.

        Continues after lost connections and sessions. A cancelled call leaves no claim behind; without a connection it
        waits for one until the session ends.
        """
        return ClaimedItem._of(self._portal, self._portal.acquire(self._original.take, timeout=timeout))

    def take_now(self) -> ClaimedItem | None:
        """Claim the next item without waiting; None if the client's server knows of none."""
        return (
            ClaimedItem._of(self._portal, found)
            if (found := self._portal.acquire(self._original.take_now)) is not None
            else None
        )
