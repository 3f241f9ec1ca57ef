"""Hot standby: several workers are ready for a task, one of them runs it, and the next one continues where it
stopped."""

from __future__ import annotations

from contextlib import suppress
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple

from corral.client import DEFAULT_ACL
from corral.client.errors import NodeExistsError, NoNodeError
from corral.client.streams import Publisher
from corral.recipes.ownership import OwnershipLostError
from corral.recipes.retry import retry
from corral.recipes.workers.execution import COMMIT_INTERVAL_S, contender, finished_path, instances_path, run_task

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.client import Acl, Client
    from corral.recipes.ownership import Held
    from corral.recipes.workers.execution import Work


class InstanceState(Enum):
    """The role of a worker in a task."""

    RUNNING = "running"
    """It has the smallest number, and runs the task as soon as it notices that."""
    STANDBY = "standby"
    """It waits for the worker before it."""


class Instance(NamedTuple):
    """A worker of a task."""

    identifier: str
    state: InstanceState


async def register_task(zk: Client, task: str, definition: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL) -> bool:
    """Create a task unless it exists. Returns whether this call has created it, as far as is known.

    Continues after lost connections and sessions. An existing task keeps its definition.
    """
    is_repeated = False

    async def create() -> bool:
        nonlocal is_repeated
        try:
            first, is_repeated = not is_repeated, True
            await zk.create(task, definition, acl=acl, parents=True)
        except NodeExistsError:
            return not first
        return True

    return await retry(zk, create)


async def instances(zk: Client, task: str) -> list[Instance]:
    """The workers of a task: first the one that runs it, then the others in their order.

    Raises ConnectionLoss, SessionExpired, NoAuthError.
    """
    identifiers = await contender(zk, task, None, DEFAULT_ACL).contenders()
    return [
        Instance(each, InstanceState.STANDBY if position else InstanceState.RUNNING)
        for position, each in enumerate(identifiers)
    ]


class HotStandby:
    """A worker that is always ready to take over a task::

        async def replicate(execution):
            position = execution.last_commit or b"start"
            async for event in source.read_from(position):
                ...
                execution.report(event.position)

        await HotStandby(zk, "/tasks/orders", replicate).run()

    The worker with the smallest number is RUNNING. The others are on STANDBY, and each watches the one before it. When
    the running worker ends, the next one begins with the stored ``last_commit``.

    The progress that the work reports is stored every ``commit_interval`` seconds, and when the worker stops, if it
    still has a session. ``await execution.commit(...)`` stores it at once. The successor repeats what was done after
    the last commit.

    If the session is lost or the instance is deleted, the work is cancelled, and the worker registers again with a new
    number. While the connection is lost, the work continues as long as the session may exist. The client decides that
    by its own clock, and before the service does. A process that was stopped for longer may do some steps while its
    successor runs. But it cannot store progress, because that is done in transactions that check the instance.
    """

    def __init__(
        self,
        zk: Client,
        task: str,
        work: Work,
        *,
        identifier: str | None = None,
        definition: bytes = b"",
        commit_interval: float = COMMIT_INTERVAL_S,
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            task: the path of the task's znode.
            work: a coroutine function that does the work. It gets an :class:`~corral.recipes.Execution`. When
                it returns, the task is finished for good, for all workers, unless ``finished`` is deleted.
            identifier: the name of this worker that others see; by default ``host:pid``.
            definition: the data of the task's znode, if this worker creates it.
            commit_interval: seconds between two stores of progress.
            acl: for all znodes that are created.
        """
        zk.check_path(task)
        if not commit_interval > 0:
            raise ValueError(f"commit_interval={commit_interval!r} is not positive")
        self._zk = zk
        self.task = task
        self._work = work
        self._definition = definition
        self._interval = commit_interval
        self._acl = acl
        self._contender = contender(zk, task, identifier, acl)
        self._state: InstanceState | None = None
        self._listeners: Publisher[InstanceState | None] = Publisher(self)

    def __repr__(self) -> str:
        return f"<HotStandby {self.task} {self.identifier} {self._state.value if self._state else 'not registered'}>"

    @property
    def identifier(self) -> str:
        """The name of this worker that others see."""
        return self._contender.identifier

    @property
    def state(self) -> InstanceState | None:
        """The role of this worker; None before and after :meth:`run`."""
        return self._state

    def on_state(self, callback: Callable[[InstanceState | None], object]) -> None:
        """Call ``callback`` with each new state."""
        self._listeners.add(callback)

    def off_state(self, callback: Callable[[InstanceState | None], object]) -> None:
        """Stop calling ``callback``."""
        self._listeners.remove(callback)

    async def run(self) -> None:
        """Take part in the task until this worker or another one has finished it.

        Raises what the work raises; another worker then takes over. If the call is cancelled, the work is cancelled,
        its last progress is stored, and the instance is deleted; without a connection this waits for one until the
        session has ended. Raises NoNodeError when the task is deleted, and ClientClosedError when the client is closed.
        """
        await register_task(self._zk, self.task, self._definition, acl=self._acl)
        try:
            while True:
                self._enter(InstanceState.STANDBY)
                held = await self._acquire()
                try:
                    async with held:
                        if await retry(self._zk, lambda: self._zk.exists(finished_path(self.task))) is not None:
                            return
                        self._enter(InstanceState.RUNNING)
                        await run_task(self._zk, self.task, held, self._work, self._interval, self._acl)
                        return
                except OwnershipLostError:
                    # The work may have lost something else that it held.
                    if not held.is_lost:
                        raise
        finally:
            self._enter(None)

    async def _acquire(self) -> Held:
        """Register, and wait until this worker has the task. Raises NoNodeError if there is no such task any more."""

        async def create_directory() -> None:
            with suppress(NodeExistsError):
                await self._zk.create(instances_path(self.task), acl=self._acl)

        while True:
            await retry(self._zk, create_directory)
            with suppress(NoNodeError):
                return await self._contender.acquire()

    def _enter(self, state: InstanceState | None) -> None:
        if state is not self._state:
            self._state = state
            self._listeners.publish(state)
