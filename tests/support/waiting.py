"""Waiting for a condition. The limits are generous: only a test that fails has to wait for them."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

LIMIT_S = 90
OUTSIDE_LIMIT_S = 400
"""For one step of a JVM, a database or another outside program. On a busy machine its start alone takes minutes."""
SHORTEST_S = 30
"""On the real clock no timeout is shorter, unless its expiry is the subject of the test."""
PATIENT_BROKERS = {"zookeeper.session.timeout.ms": "30000", "replica.lag.time.max.ms": "30000"}
"""For a ``Cluster`` whose brokers are not paused or cut off. By default it gives them up after a stall of 2 or 3 s."""
PATIENT_MEMBERS = {"initLimit": "300", "syncLimit": "300"}
"""The same for an ``Ensemble``, which by default has only a second of patience."""


def wait_until(condition: Callable[[], object], what: str = "the condition", limit_s: float = LIMIT_S) -> None:
    """Poll until the condition holds, less often the longer it takes."""
    started = time.monotonic()
    while not condition():
        waited_s = time.monotonic() - started
        assert waited_s < limit_s, f"not within {limit_s} s: {what}"
        time.sleep(min(0.01 + waited_s / 10, 0.2))


async def until(condition: Callable[[], object]) -> None:
    """Poll on the event loop until the condition holds."""
    async with asyncio.timeout(LIMIT_S):
        while not condition():
            await asyncio.sleep(0.005)
