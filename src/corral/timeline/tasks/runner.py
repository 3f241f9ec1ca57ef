"""Runs several tasks of a process, each in a thread."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.timeline.tasks.task import Task

_TICK_S: Final = 1.0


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
