"""The blocking twins of :mod:`corral.recipes.workers.execution`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.workers.execution import Execution as AsyncExecution
from corral.sync.client import Client
from corral.sync.recipes.ownership import Held
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl


__all__ = [
    "Execution",
]


class Execution(Twin[AsyncExecution], of=AsyncExecution):
    """One worker's run of a task. The work gets this object.

    Progress is stored in transactions that check the worker's instance. So a worker that has lost the task cannot
    store anything.
    """

    def __init__(self, zk: Client, task: str, held: Held, acl: Sequence[Acl]) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncExecution, zk._original, task, held._original, acl))

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def held(self) -> Held:
        """The ownership of the task. ``held.token`` is the fencing token for writes to other systems."""
        return Held._of(self._portal, self._original.held)

    @property
    def definition(self) -> bytes:
        """The data of the task's znode at the beginning of this run."""
        return self._original.definition

    @property
    def last_commit(self) -> bytes | None:
        """The progress that was stored last, by this run or an earlier one; None if there is none."""
        return self._original.last_commit

    @property
    def name(self) -> str:
        """The task's name."""
        return self._original.name

    def report(self, progress: bytes) -> None:
        """Set the progress that the timer stores next. Earlier reports that have not been stored are skipped."""
        self._portal.run(self._original.report, progress)

    def commit(self, progress: bytes | None = None) -> None:
        """Store ``progress``, or the last report, now.

        Returns when a successor would find it. Continues after lost connections. If the call is cancelled, the progress
        may or may not have been stored.

        Raises OwnershipLostError if this worker has lost the task; nothing has been stored then.
        """
        self._portal.call(self._original.commit, progress)
