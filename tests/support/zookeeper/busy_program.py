"""A program that blocks its event loop, with a real heartbeat thread and real sockets, on a clock without stalls."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from corral.client.session import heartbeat
from tests.support.waiting import wait_until
from tests.support.zookeeper.in_process import ManualClock
from tests.support.zookeeper.in_thread import Running, running

_STEP_S = 0.05


class _EventOnClock(threading.Event):
    def __init__(self, clock: ManualClock) -> None:
        super().__init__()
        self._clock = clock
        self._due_s = 0.0

    def is_awaited(self) -> bool:
        return self._clock.monotonic_s() < self._due_s

    def wait(self, timeout: float | None = None) -> bool:
        if timeout is None:
            return super().wait()
        self._due_s = self._clock.monotonic_s() + timeout
        while self.is_awaited() and not self.is_set():
            super().wait(_STEP_S)
        return self.is_set()


@contextmanager
def busy_program(data_dir: Path) -> Iterator[tuple[Running, Callable[[float], None]]]:
    """A server for one client, and a function that blocks for some seconds.

    For the server, the heartbeat and the running loop, time passes only in that function, and only while the first two
    keep up. It is no faster than the real time, which the timers of uvloop follow.
    """
    loop, clock = asyncio.get_running_loop(), ManualClock()
    clock.now_ms = int(loop.time() * 1000)
    changed = _EventOnClock(clock)

    def block_for(seconds: float) -> None:
        for _ in range(round(seconds / _STEP_S)):
            wait_until(changed.is_awaited, "the heartbeat waits for its next check")
            assert server.call(lambda each: len(each.tracker.sessions)), "the session has expired"
            clock.block_for(_STEP_S)

    with running(data_dir, clock=clock, tick_time_ms=100) as server, pytest.MonkeyPatch.context() as patch:
        patch.setattr(loop, "time", clock.monotonic_s)
        patch.setattr(heartbeat, "threading", SimpleNamespace(Thread=threading.Thread, Event=lambda: changed))
        yield server, block_for
