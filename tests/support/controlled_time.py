"""Clocks for tests in which a timeout must not expire too soon, on a host that sometimes stands still for seconds."""

from __future__ import annotations

import asyncio
import selectors
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final

from tests.support.zookeeper.in_process import PATIENCE_S, ManualClock

_STEP_S: Final = 0.01
"""The longest wait of the loop in one piece, and so all that its clock shows of a stall."""
_TURN_S: Final = 0.0001
"""Counted for each turn of the loop, so that timers also expire in a loop that never waits."""
_FAST: Final = 50
_BUSY_STEP_MS: Final = 50


class _CountingSelector(selectors.DefaultSelector):
    """Adds up the waits in which nothing happened, each as long as it was meant to be."""

    now_s = 0.0
    speed = 1

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.now_s += _TURN_S
        if timeout is None:
            return super().select()
        step_s = min(timeout, _STEP_S * self.speed)
        ready = super().select(step_s / self.speed)
        if not ready:
            self.now_s += step_s
        return ready


class _ControlledLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.clock = _CountingSelector()
        super().__init__(self.clock)

    def time(self) -> float:
        return self.clock.now_s


def run_in_controlled_time(main: Coroutine[Any, Any, None]) -> None:
    """Like ``asyncio.run``, but time passes only while the loop has nothing to do.

    So a short timeout cannot overtake a peer in the same loop. With a server in another thread, choose long timeouts,
    and let them expire in :func:`fast_forward`.
    """

    async def bounded() -> None:
        async with asyncio.timeout(PATIENCE_S):
            await main

    with asyncio.Runner(loop_factory=_ControlledLoop) as runner:
        runner.run(bounded())


@contextmanager
def fast_forward() -> Iterator[None]:
    """Let the time of the running loop pass fast. All its timers still fire, in their order."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, _ControlledLoop)
    loop.clock.speed = _FAST
    try:
        yield
    finally:
        loop.clock.speed = 1


def block_for(seconds: float, clock: ManualClock) -> None:
    """Block this thread until ``clock`` is so much later. It follows the real time, but leaves out stalls."""
    end_ms = clock.now_ms + seconds * 1000
    while clock.now_ms < end_ms:
        before_s = time.monotonic()
        time.sleep(_BUSY_STEP_MS / 1000)
        clock.now_ms += min(round((time.monotonic() - before_s) * 1000), 2 * _BUSY_STEP_MS)
