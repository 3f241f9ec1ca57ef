"""The blocking twins of :mod:`corral.recipes.workers.standby`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.workers.execution import COMMIT_INTERVAL_S
from corral.recipes.workers.standby import HotStandby as AsyncHotStandby
from corral.recipes.workers.standby import instances as async_instances
from corral.recipes.workers.standby import register_task as async_register_task
from corral.sync.client import Client
from corral.sync.recipes.workers.execution import Execution
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.client import Acl
    from corral.recipes.workers.standby import Instance, InstanceState


__all__ = [
    "HotStandby",
    "instances",
    "register_task",
]


class HotStandby(Twin[AsyncHotStandby], of=AsyncHotStandby):
    """A worker that is always ready to take over a task::

        def replicate(execution):
            position = execution.last_commit or b"start"
            for event in source.read_from(position):
                ...
                execution.report(event.position)

        HotStandby(zk, "/tasks/orders", replicate).run()

    The worker with the smallest number is RUNNING. The others are on STANDBY, and each watches the one before it.
    When the running worker ends, the next one begins with the stored ``last_commit``.

    The progress that the work reports is stored every ``commit_interval`` seconds, and when the worker stops, if it
    still has a session. ``execution.commit(...)`` stores it at once. The successor repeats what was done after
    the last commit.

    If the session is lost or the instance is deleted, the work is cancelled, and the worker registers again with a
    new number. While the connection is lost, the work continues as long as the session may exist. The client
    decides that by its own clock, and before the service does. A process that was stopped for longer may do some
    steps while its successor runs. But it cannot store progress, because that is done in transactions that check
    the instance.
    """

    def __init__(
        self,
        zk: Client,
        task: str,
        work: Callable[[Execution], object],
        *,
        identifier: str | None = None,
        definition: bytes = b"",
        commit_interval: float = COMMIT_INTERVAL_S,
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            task: the path of the task's znode.
            work: a function that does the work. It gets an :class:`~corral.sync.recipes.Execution`. When
                it returns, the task is finished for good, for all workers, unless ``finished`` is deleted.
            identifier: the name of this worker that others see; by default ``host:pid``.
            definition: the data of the task's znode, if this worker creates it.
            commit_interval: seconds between two stores of progress.
            acl: for all znodes that are created.
        """
        portal = zk._portal
        self._stand_for(
            portal,
            portal.run(
                AsyncHotStandby,
                zk._original,
                task,
                portal.body(work),
                identifier=identifier,
                definition=definition,
                commit_interval=commit_interval,
                acl=acl,
            ),
        )

    @property
    def task(self) -> str:
        return self._original.task

    @property
    def identifier(self) -> str:
        """The name of this worker that others see."""
        return self._original.identifier

    @property
    def state(self) -> InstanceState | None:
        """The role of this worker; None before and after :meth:`run`."""
        return self._original.state

    def on_state(self, callback: Callable[[InstanceState | None], object]) -> None:
        """Call ``callback`` with each new state."""
        self._portal.run(self._original.on_state, self._portal.callback(callback))

    def off_state(self, callback: Callable[[InstanceState | None], object]) -> None:
        """Stop calling ``callback``."""
        self._portal.run(self._original.off_state, self._portal.callback(callback))

    def run(self) -> None:
        """Take part in the task until this worker or another one has finished it.

        Raises what the work raises; another worker then takes over. If the call is cancelled, the work is cancelled,
        its last progress is stored, and the instance is deleted; without a connection this waits for one until the
        session has ended. Raises NoNodeError when the task is deleted, and ClientClosedError when the client is closed.
        """
        self._portal.call(self._original.run)


def instances(zk: Client, task: str) -> list[Instance]:
    """The workers of a task: first the one that runs it, then the others in their order.

    Raises ConnectionLoss, SessionExpired, NoAuthError.
    """
    return zk._portal.call(async_instances, zk._original, task)


def register_task(zk: Client, task: str, definition: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL) -> bool:
    """Create a task unless it exists. Returns whether this call has created it, as far as is known.

    Continues after lost connections and sessions. An existing task keeps its definition.
    """
    return zk._portal.call(async_register_task, zk._original, task, definition, acl=acl)
