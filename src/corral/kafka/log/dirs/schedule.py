"""Work that comes again and again, done in small steps so that the event loop stays free for clients."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

Steps = Iterator[None]
"""Work that pauses after each step."""

Period = int | Callable[[], int]
"""Milliseconds, or a function that returns them if the setting is dynamic."""

STEPS_PER_TURN: Final = 16
"""Steps between two turns of the event loop. A step checks one log, which takes 10 to 100 µs."""


class _Task:
    __slots__ = ("begin", "due_ms", "period_ms", "steps")

    def __init__(self, begin: Callable[[], Steps], due_ms: int, period_ms: Period) -> None:
        self.begin = begin
        self.due_ms = due_ms
        self.period_ms = period_ms
        self.steps: Steps | None = None


class Schedule:
    """Tasks with their periods. It reads no clock: the caller says what time it is.

    That has to be monotonic time. After wall time is set back, nothing would be done for as long.
    """

    def __init__(self) -> None:
        self._tasks: list[_Task] = []

    def add(self, begin: Callable[[], Steps], period_ms: Period, first_ms: int) -> None:
        """Do ``begin()`` at a time, and again each ``period_ms`` after it has ended."""
        self._tasks.append(_Task(begin, first_ms, period_ms))

    def hasten(self, begin: Callable[[], Steps], now_ms: int) -> None:
        """Do a task now, without waiting for the end of its period."""
        for task in self._tasks:
            if task.begin == begin:
                task.due_ms = min(task.due_ms, now_ms)

    def next_deadline_ms(self) -> int | None:
        """When :meth:`advance` has to be called next; a time in the past if there is work left."""
        return min((task.due_ms for task in self._tasks), default=None)

    def advance(self, now_ms: int) -> None:
        """Do some of the work that is due."""
        for task in self._tasks:
            if task.due_ms > now_ms:
                continue
            if task.steps is None:
                task.steps = task.begin()
            for _ in range(STEPS_PER_TURN):
                if next(task.steps, task) is task:
                    task.steps = None
                    task.due_ms = now_ms + (task.period_ms() if callable(task.period_ms) else task.period_ms)
                    break
