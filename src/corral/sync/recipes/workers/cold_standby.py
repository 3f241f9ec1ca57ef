"""The blocking twins of :mod:`corral.recipes.workers.cold_standby`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.workers.cold_standby import ColdStandby as AsyncColdStandby
from corral.recipes.workers.execution import COMMIT_INTERVAL_S
from corral.sync.client import Client
from corral.sync.recipes.workers.execution import Execution
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from random import Random

    from corral.client import Acl


__all__ = [
    "ColdStandby",
]


class ColdStandby(Twin[AsyncColdStandby], of=AsyncColdStandby):
    """A worker that looks for tasks of its group, and runs those that no other worker runs::

        ColdStandby(zk, "/groups/billing/tasks", work, capacity=4).run()

    The worker adds itself to the ``instances`` of a task. If it has the smallest number, it runs the task;
    otherwise it deletes its instance and tries the next task. It looks again when tasks are created or finished, or
    lose their worker. If it loses a task, because its session ends or its instance is deleted, the work is
    cancelled, and another worker can take the task.

    Compared with :class:`~corral.sync.recipes.HotStandby`: one worker runs many tasks, and idle tasks need no
    waiting workers. But a successor has to find the task first, and has nothing prepared. Both store progress in
    the same way, so the successor continues where the task was.
    """

    def __init__(
        self,
        zk: Client,
        group: str,
        work: Callable[[Execution], object],
        *,
        identifier: str | None = None,
        capacity: int | None = None,
        commit_interval: float = COMMIT_INTERVAL_S,
        retry_after: float = 5.0,
        on_failure: Callable[[str, Exception], object] | None = None,
        acl: Sequence[Acl] = DEFAULT_ACL,
        random: Random | None = None,
    ) -> None:
        """Prepare it; nothing is sent yet.

        Args:
            group: the path whose children are the tasks. It is created if it is missing.
            work: a function that does the work of a task. It gets an
                :class:`~corral.sync.recipes.Execution`. When it returns, the task is finished for good, unless
                ``finished`` is deleted.
            identifier: the name of this worker that others see; by default ``host:pid``.
            capacity: the number of tasks that it runs at the same time; None: any number.
            commit_interval: seconds between two stores of progress.
            retry_after: seconds for which this worker does not try a task again whose work has failed.
            on_failure: called with the name of a task and the exception of its work, which is also logged.
            acl: for all znodes that are created.
            random: decides the order in which tasks are tried, so that workers do not all begin with the same one.
        """
        portal = zk._portal
        self._stand_for(
            portal,
            portal.run(
                AsyncColdStandby,
                zk._original,
                group,
                portal.body(work),
                identifier=identifier,
                capacity=capacity,
                commit_interval=commit_interval,
                retry_after=retry_after,
                on_failure=portal.callback(on_failure),
                acl=acl,
                random=random,
            ),
        )

    @property
    def group(self) -> str:
        return self._original.group

    @property
    def running(self) -> list[str]:
        """The names of the tasks that it runs."""
        return self._original.running

    def limit(self, capacity: int | None) -> None:
        """Run at most this number of tasks from now on; None: any number. Those above it are released for others."""
        self._portal.run(self._original.limit, capacity)

    def run(self) -> None:
        """Take tasks and run them until this call is cancelled.

        After a cancellation the work is cancelled, too, its last progress is stored, and all tasks are released. Raises
        ClientClosedError when the client is closed, and errors that make it impossible to look for tasks, such as
        NoAuthError.
        """
        self._portal.call(self._original.run)
