"""The blocking twins of :mod:`corral.recipes.queues.delay_queue`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from corral.recipes.queues.delay_queue import DelayQueue as AsyncDelayQueue
from corral.sync.client import Client
from corral.sync.recipes.queues.queue import TakingQueue

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random


__all__ = [
    "DelayQueue",
]


class DelayQueue(TakingQueue, of=AsyncDelayQueue):
    """Items can be taken after their delay, in the order of their times.

    The times are compared with the clocks of the clients, so keep the clocks of the machines together. An item is
    never taken early by the taker's clock. It is taken late if all takers are busy.
    """

    _original: AsyncDelayQueue

    def __init__(
        self, zk: Client, path: str, *, clock: Callable[[], float] = time.time, random: Random | None = None
    ) -> None:
        """Prepare it; nothing is sent. ``clock`` returns seconds since 1970."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncDelayQueue, zk._original, path, clock=clock, random=random))

    def put(self, item: bytes, delay: float = 0.0) -> None:
        """Add an item that can be taken after ``delay`` seconds. Otherwise like :meth:`Queue.put
        <corral.sync.recipes.Queue.put>`.

        Raises ValueError for a negative delay.
        """
        self._portal.call(self._original.put, item, delay)

    def put_at(self, item: bytes, due: float) -> None:
        """Add an item that can be taken from the time ``due`` on, in seconds since 1970."""
        self._portal.call(self._original.put_at, item, due)
