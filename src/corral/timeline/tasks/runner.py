"""Runs several tasks of a process, each in a thread."""

from __future__ import annotations

import gc
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from corral.timeline.tasks.task import Task

_TICK_S: Final = 1.0
_YOUNG_OBJECTS: Final = 300_000
"""More than the messages that a task holds at one time."""


@contextmanager
def collecting_rarely() -> Iterator[None]:
    """Keep Python's cycle collector from examining each message several times, which takes a fifth of a task's CPU."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_YOUNG_OBJECTS, 1, 1)
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


def run_tasks(
    tasks: Sequence[Task], stopped: threading.Event, tick: Callable[[], None] = lambda: None
) -> list[tuple[Task, Exception]]:
    """Return the failures when all tasks have ended. The first failure sets ``stopped``, which ends the others.

    ``tick`` is called about once a second.
    """
    failures: list[tuple[Task, Exception]] = []

    def work(task: Task) -> None:
        try:
            task.run()
        except Exception as error:
            failures.append((task, error))
            stopped.set()

    threads = [threading.Thread(target=work, args=(task,), name=task.name) for task in tasks]
    for thread in threads:
        thread.start()
    while running := [thread for thread in threads if thread.is_alive()]:
        running[0].join(_TICK_S)
        tick()
    return failures
