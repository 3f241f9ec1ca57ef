"""Wakes a coordinator on the event loop when something is due.

Deadlines are of the monotonic clock: when somebody sets the time of the machine, no member must lose its session.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from corral.system.clock import Clock


class Deadlines(Protocol):
    """What has to be done at certain times."""

    def next_deadline_ms(self) -> int | None:
        """When :meth:`advance` has to be called next; None if nothing is due."""

    def advance(self, now_ms: int) -> None:
        """Do what is due."""


class Timer:
    """Calls ``advance`` in time. :meth:`update` must be called when the next deadline may have become earlier."""

    def __init__(self, deadlines: Deadlines, clock: Clock) -> None:
        self._deadlines = deadlines
        self._clock = clock
        self._deadline_ms = 0
        self._handle: asyncio.TimerHandle | None = None
        self._is_stopped = False

    def update(self) -> None:
        """Wake up for the next deadline."""
        deadline_ms = self._deadlines.next_deadline_ms()
        if self._is_stopped or deadline_ms is None or (self._handle is not None and self._deadline_ms <= deadline_ms):
            return
        self._cancel()
        self._deadline_ms = deadline_ms
        wait_ms = max(deadline_ms - self._clock.monotonic_ms(), 0)
        self._handle = asyncio.get_running_loop().call_later(wait_ms / 1000, self._advance)

    def stop(self) -> None:
        """Never wake up again. A write that times out later must not make a stopped coordinator write once more."""
        self._is_stopped = True
        self._cancel()

    def _cancel(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None

    def _advance(self) -> None:
        self._handle = None
        try:
            self._deadlines.advance(self._clock.monotonic_ms())
        finally:
            # One action that fails must not stop all others.
            self.update()
