"""The blocking twins of :mod:`corral.recipes.queues.queue`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.queues.queue import DEFAULT_PRIORITY
from corral.recipes.queues.queue import PriorityQueue as AsyncPriorityQueue
from corral.recipes.queues.queue import Queue as AsyncQueue
from corral.recipes.queues.queue import TakingQueue as AsyncTakingQueue
from corral.sync.client import Client
from corral.sync.lifetimes import Closable

if TYPE_CHECKING:
    from collections.abc import Iterable
    from random import Random


__all__ = [
    "PriorityQueue",
    "Queue",
    "TakingQueue",
]


class TakingQueue(Closable, of=AsyncTakingQueue):
    """A queue whose items are deleted when they are taken."""

    _original: AsyncTakingQueue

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

    def take(self) -> bytes:
        """Take the next item. Waits for one.

        The transaction that deletes the item also writes a receipt. So a lost connection neither loses nor
        repeats an item. If the call is cancelled and an item has been taken by then, the item is put back at its place;
        without a connection, that waits for one.

        Raises:
            ConnectionLoss: the session ended while the request was in flight. An item may have been taken, and is then
                lost, because this queue delivers at most once.
        """
        return self._portal.call(self._original.take)

    def take_now(self) -> bytes | None:
        """Take the next item; None if the client's server knows of none. Raises as :meth:`take`."""
        return self._portal.call(self._original.take_now)

    def take_many(self, at_most: int) -> list[bytes]:
        """Take 1 to ``at_most`` items in one transaction. Waits for the first. Raises as :meth:`take`."""
        return self._portal.call(self._original.take_many, at_most)


class PriorityQueue(TakingQueue, of=AsyncPriorityQueue):
    """A queue in which the smallest priority comes first, and then the item that was added first.

    Otherwise it is like :class:`Queue`.
    """

    _original: AsyncPriorityQueue

    def __init__(self, zk: Client, path: str, *, random: Random | None = None) -> None:
        """Prepare it; nothing is sent. ``random`` spreads takers that try to take the same items."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncPriorityQueue, zk._original, path, random=random))

    def put(self, item: bytes, priority: int = DEFAULT_PRIORITY) -> None:
        """Add an item, as :meth:`Queue.put`. ``priority`` is from 0 (first) to 999. Raises ValueError for another
        one.
        """
        self._portal.call(self._original.put, item, priority)

    def put_many(self, items: Iterable[bytes], priority: int = DEFAULT_PRIORITY) -> None:
        """Add all items or none, with the same priority. All must fit into one request. Raises as :meth:`put`."""
        self._portal.call(self._original.put_many, items, priority)


class Queue(TakingQueue, of=AsyncQueue):
    """A queue, first in, first out::

        queue = corral.sync.recipes.Queue(zk, "/jobs")
        queue.put(b"resize 17.png")
        item = queue.take()

    A single taker gets the items in order. Several takers that try to take the same items choose among the first
    few, and among more of them as long as they collide.

    From the first :meth:`take` on, a taker gets an event for each item that is added or removed. Close the queue to
    end that.
    """

    _original: AsyncQueue

    def __init__(self, zk: Client, path: str, *, random: Random | None = None) -> None:
        """Prepare it; nothing is sent. ``random`` spreads takers that try to take the same items."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncQueue, zk._original, path, random=random))

    def put(self, item: bytes) -> None:
        """Add an item, exactly once, even if connections are lost.

        If the call is cancelled, the item may or may not be in the queue.

        Raises:
            RequestTooLargeError: the item does not fit into a request; nothing was sent.
            ConnectionLoss: the session ended while the request was in flight. The item may or may not be in the queue.
            NoAuthError, QuotaExceededError: the service refuses the item; nothing was added.
        """
        self._portal.call(self._original.put, item)

    def put_many(self, items: Iterable[bytes]) -> None:
        """Add all items or none, in this order. All must fit into one request. Raises as :meth:`put`."""
        self._portal.call(self._original.put_many, items)
