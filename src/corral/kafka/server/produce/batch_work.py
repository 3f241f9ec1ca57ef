"""Decides where records are decompressed, parsed and compressed: on the event loop, in a later turn, or in a thread."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.records.budget import TURN_NS, Budget, OverBudgetError
from corral.kafka.tiers.threads import Threads

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from corral.system.host import Machine

T = TypeVar("T")

_THREADS: Final = 2
"""Each thread holds at most one decompressed batch, so this number bounds the memory."""


class BatchWork:
    """The budget of the event loop, and the threads for what exceeds it. All clients of a broker share them."""

    def __init__(self, machine: Machine) -> None:
        self.budget: Budget = Budget(TURN_NS, self._refill_soon)
        self._machine = machine
        self._threads: Threads | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    # Bypassed by C
    def _refill_soon(self) -> None:
        asyncio.get_running_loop().call_soon(self.budget.refill)

    def start(self, work: Coroutine[None, None, None]) -> None:
        """Continue a request in the background, until the broker stops."""
        if self._is_closed:
            work.close()
            return
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def next_turn(self) -> None:
        """Serve other clients, then continue with a full budget."""
        await asyncio.sleep(0)
        self.budget.refill()

    async def run(self, job: Callable[[Budget], T]) -> T:
        """Run a job that only reads, in this turn, in the next one, or in a thread. Raises what the job raises."""
        try:
            return job(self.budget)
        except OverBudgetError:
            await self.next_turn()
        try:
            return job(self.budget)
        except OverBudgetError:
            pass
        return await self.in_thread(lambda: job(Budget()))

    async def in_thread(self, job: Callable[[], T]) -> T:
        """Run a job in a thread. Raises what the job raises."""
        if self._is_closed:
            raise asyncio.CancelledError
        if self._threads is None:
            self._threads = Threads(self._machine, asyncio.get_running_loop(), "record batches", _THREADS)
        return await self._threads.run(job)

    def close(self) -> None:
        """Drop the requests that wait, and end the threads."""
        self._is_closed = True
        for task in self._tasks:
            task.cancel()
        if self._threads is not None:
            self._threads.stop()
