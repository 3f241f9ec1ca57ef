"""Carries a drain or a balance out in the console's process, so that the page may be closed."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.console.errors import ConsoleError
from corral.kafka.admin.executor import POLL_MAX_S, POLL_S, PlanExecutor
from corral.kafka.admin.moves import elect_preferred
from corral.kafka.admin.throttle import Throttle
from corral.kafka.client.errors import ClientError
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.rebalancing import Proposal
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.protocol.partitions import TopicPartition

log: Final = logging.getLogger(__name__)


class PlanRunner:
    """One plan at a time for a cluster."""

    def __init__(self, brokers: Brokers) -> None:
        self._brokers = brokers
        self._task: asyncio.Task[None] | None = None
        self._throttle = Throttle()
        self.changing = asyncio.Lock()
        """Held by a request that begins or stops a plan."""
        self.drained: list[int] = []
        """The brokers that the last plan drains."""
        self.left: Mapping[TopicPartition, Reassignment] = {}
        """The moves that wait or run."""
        self.problem = ""
        """Why the last plan has ended early."""

    async def begin(
        self, proposal: Proposal, drained: list[int], throttle: Throttle, rate: int | None, moves_per_broker: int
    ) -> None:
        """Begin the first moves, and go on in the background. Call :meth:`stop` before. Raises ClientError."""
        self._throttle = throttle
        executor = PlanExecutor(proposal, self._throttle, rate, moves_per_broker)
        try:
            await executor.begin(self._brokers)
        except ClientError:
            await self.stop()
            raise
        self.drained, self.left = drained, executor.left
        self._task = asyncio.create_task(self._run(executor, proposal), name="moves")

    async def stop(self) -> None:
        """Begin no further moves."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        self._task, self.left, self.problem = None, {}, ""
        await self._release()

    async def _run(self, executor: PlanExecutor, proposal: Proposal) -> None:
        backoff = Backoff(POLL_S, POLL_MAX_S)
        try:
            async with self._brokers.separate() as client:
                while executor.left:
                    await asyncio.sleep(backoff.next())
                    if await executor.advance(client):
                        backoff.reset()
                await elect_preferred(client, proposal.moves if self.drained else None)
        except Exception as error:
            # No request waits for this task, so the page has to learn of every failure.
            self.left, self.problem = {}, str(error) or repr(error)
            log.warning("the moves have stopped: %s", self.problem, exc_info=not isinstance(error, ClientError))
        await self._release()

    async def _release(self) -> None:
        """Corral's controller removes a throttle by itself. On Apache's brokers, the next plan is the fallback."""
        if self._throttle.needs_release:
            with suppress(ClientError, ConsoleError):
                await self._throttle.release(self._brokers)
