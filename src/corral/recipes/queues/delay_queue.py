"""A queue whose items can be taken only after a given time.

The znodes are those of :mod:`corral.recipes.queues.queue`, with the time instead of the priority: 13 digits, in
milliseconds since 1970.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.recipes.queues.queue import TakingQueue
from corral.recipes.queues.queue_window import PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from corral.client import Client

_DUE_DIGITS: Final = 13
_DUE_MAX_MS: Final = 10**_DUE_DIGITS - 1
"""In the year 2286."""
_SLEEP_MAX_S: Final = 60.0
"""The clock may be changed while a taker waits, so it is read again after this time."""


class DelayQueue(TakingQueue):
    """Items can be taken after their delay, in the order of their times.

    The times are compared with the clocks of the clients, so keep the clocks of the machines together. An item is never
    taken early by the taker's clock. It is taken late if all takers are busy.
    """

    def __init__(
        self, zk: Client, path: str, *, clock: Callable[[], float] = time.time, random: Random | None = None
    ) -> None:
        """Prepare it; nothing is sent. ``clock`` returns seconds since 1970."""
        super().__init__(zk, path, random=random)
        self._clock = clock

    async def put(self, item: bytes, delay: float = 0.0) -> None:
        """Add an item that can be taken after ``delay`` seconds. Otherwise like :meth:`Queue.put
        <corral.recipes.Queue.put>`.

        Raises ValueError for a negative delay.
        """
        if not 0 <= delay < math.inf:
            raise ValueError(f"delay={delay!r} is not 0 or a positive number of seconds")
        await self.put_at(item, self._clock() + delay)

    async def put_at(self, item: bytes, due: float) -> None:
        """Add an item that can be taken from the time ``due`` on, in seconds since 1970."""
        if not 0 <= due * 1000 <= _DUE_MAX_MS:
            raise ValueError(f"{due!r} is not between 0 and {_DUE_MAX_MS / 1000} seconds since the epoch")
        await self._put([item], f"{PREFIX}{math.ceil(due * 1000):0{_DUE_DIGITS}d}-")

    def _bound(self) -> str:
        return f"{PREFIX}{math.floor(self._clock() * 1000) + 1:0{_DUE_DIGITS}d}"

    async def _sleep_until(self, changed: asyncio.Event) -> None:
        first = self._entries.first
        if first is None:
            await changed.wait()
            return
        due_ms = int(first[len(PREFIX) : len(PREFIX) + _DUE_DIGITS])
        left = due_ms / 1000 - self._clock()
        with suppress(TimeoutError):
            async with asyncio.timeout(min(max(left, 0.0), _SLEEP_MAX_S)):
                await changed.wait()
