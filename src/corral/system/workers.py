"""Threads for calls that block, such as flushing the log. Each thread does its jobs in order, one at a time."""

from __future__ import annotations

import queue
import threading
from typing import TYPE_CHECKING, Protocol

from corral.system.errors import StorageError

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable
    from pathlib import Path


class Worker(Protocol):
    """Runs jobs, and calls ``done()`` on the event loop after each. Jobs must not raise: see :func:`guarded`."""

    def submit(self, job: Callable[[], object], done: Callable[[], None]) -> None:
        """Run ``job`` beside the loop, then ``done`` on it."""

    def submit_and_wait(self, job: Callable[[], object], done: Callable[[], None], patience_s: float) -> None:
        """As :meth:`submit`, but let the loop wait for the job for at most ``patience_s``.

        That is quicker for a short job, because the loop need not be woken up afterwards.
        """

    def stop(self, timeout_s: float | None = None) -> bool:
        """Finish the jobs submitted so far and end; False if that took longer than ``timeout_s``."""


def guarded(
    job: Callable[[], object],
    done: Callable[[], None],
    path: Path,
    on_error: Callable[[StorageError], None] = lambda _: None,
) -> tuple[Callable[[], None], Callable[[], None]]:
    """The arguments of :meth:`Worker.submit` for a job on ``path``, so that a bug cannot end the thread.

    If the job raises, ``on_error`` is called before ``done``. The event loop then logs the stack trace.
    """
    unexpected: list[Exception] = []

    def run() -> None:
        try:
            job()
        except Exception as error:
            unexpected.append(error)

    def finish() -> None:
        if unexpected:
            on_error(StorageError(f"unexpected error: {unexpected[0]!r}", path))
        done()
        if unexpected:
            # In the list, the error would form a cycle that keeps the job's files open.
            raise unexpected.pop()

    return run, finish


class ThreadWorker:
    """A :class:`Worker` that is a thread."""

    def __init__(self, name: str, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: queue.SimpleQueue[tuple[Callable[[], object], Callable[[], None], threading.Lock | None] | None]
        self._jobs = queue.SimpleQueue()
        self._finished = threading.Lock()
        """Released when a job has ended for which the loop waits."""
        self._finished.acquire()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, job: Callable[[], object], done: Callable[[], None]) -> None:
        """See :class:`Worker`."""
        self._jobs.put((job, done, None))

    def submit_and_wait(self, job: Callable[[], object], done: Callable[[], None], patience_s: float) -> None:
        """See :class:`Worker`."""
        # Acquired first by the loop, it says that the loop no longer waits; by the thread, that the job has ended.
        decision = threading.Lock()
        self._jobs.put((job, done, decision))
        if self._finished.acquire(timeout=patience_s):
            done()
        elif not decision.acquire(blocking=False):
            self._finished.acquire()
            done()

    def stop(self, timeout_s: float | None = None) -> bool:
        """See :class:`Worker`."""
        self._jobs.put(None)
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while (item := self._jobs.get()) is not None:
            job, done, decision = item
            job()
            if decision is not None and decision.acquire(blocking=False):
                self._finished.release()
                continue
            try:
                self._loop.call_soon_threadsafe(done)
            except RuntimeError:
                # The loop is closed, so nothing waits for the job.
                return
