"""Retries and polls on the event loop's clock, which is virtual in the simulator."""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING

from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Callable


def loop_backoff(longest_s: float, *, timeout_s: float = math.inf) -> Backoff:
    """:meth:`Backoff.up_to` on the clock of the running event loop."""
    return Backoff.up_to(longest_s, timeout_s=timeout_s, clock=asyncio.get_running_loop().time)


async def poll_until(condition: Callable[[], bool], longest_s: float, *, timeout_s: float = math.inf) -> bool:
    """Check a condition, with pauses of at most ``longest_s``. Returns False if it does not hold by the deadline."""
    backoff = loop_backoff(longest_s, timeout_s=timeout_s)
    while not condition():
        if backoff.expired:
            return False
        await asyncio.sleep(backoff.next())
    return True
