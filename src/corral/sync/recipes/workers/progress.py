"""The blocking twins of :mod:`corral.recipes.workers.progress`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.workers.progress import REPORT_INTERVAL_S
from corral.recipes.workers.progress import ProgressBoard as AsyncProgressBoard
from corral.recipes.workers.progress import ProgressReporter as AsyncProgressReporter
from corral.sync.client import Client
from corral.sync.lifetimes import Startable
from corral.sync.recipes.membership import Members

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.workers.progress import Report, ReportEvent


__all__ = [
    "ProgressBoard",
    "ProgressReporter",
]


class ProgressBoard(Startable, of=AsyncProgressBoard):
    """All connected workers and their progress, kept in memory::

    with ProgressBoard(zk, "/workers") as board:
        for report in board:
            print(report.worker, report.progress)
        for event in board.changes():
            ...
    """

    _original: AsyncProgressBoard

    def __init__(self, zk: Client, group: str) -> None:
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncProgressBoard, zk._original, group))

    @property
    def members(self) -> Members:
        return Members._of(self._portal, self._original.members)

    def start(self) -> Self:
        """Read the board and begin to follow it. ``with`` calls this."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop following the board."""
        self._portal.leave(self._original.close)

    def get(self, worker: str) -> Report | None:
        """The report of a worker; None if it is not connected."""
        return self._portal.run(self._original.get, worker)

    def __iter__(self) -> Iterator[Report]:
        return iter(self._portal.run(list, self._original))

    def __len__(self) -> int:
        return self._portal.run(self._original.__len__)

    def changes(self) -> Iterator[ReportEvent]:
        """Each event from now on. Ends when this board or the client is closed."""
        return self._portal.iterate(self._original.changes)

    def wait_for(self, condition: Callable[[ProgressBoard], bool]) -> None:
        """Wait until ``condition`` is true. Raises ClientClosedError if this board or the client is closed before."""
        self._portal.call(self._original.wait_for, self._portal.in_place(condition))


class ProgressReporter(Startable, of=AsyncProgressReporter):
    """Shows that a worker lives, and its progress, in an ephemeral znode::

        with ProgressReporter(zk, "/workers", "worker-7") as reporter:
            for number, item in enumerate(items):
                ...
                reporter.report(number, len(items))

    The znode exists as long as the session, which the client's pings keep alive. After a lost session it is created
    again. Only the newest report is written, at most once in ``interval`` seconds, and the last one before the end.
    """

    _original: AsyncProgressReporter

    def __init__(
        self,
        zk: Client,
        group: str,
        name: str,
        *,
        interval: float = REPORT_INTERVAL_S,
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        """Prepare it; nothing is sent yet. Only this worker may use ``name``: see :class:`Registration`."""
        portal = zk._portal
        self._stand_for(
            portal, portal.run(AsyncProgressReporter, zk._original, group, name, interval=interval, acl=acl)
        )

    def start(self) -> Self:
        """Register without progress. ``with`` calls this. Waits while another session has the name."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Write the last report, and leave the board."""
        self._portal.leave(self._original.close)

    def report(self, done: float, total: float | None = None, note: str = "") -> None:
        """Set the progress. It is written in the background; this call does not wait. Raises ValueError if it is not a
        valid number.
        """
        self._portal.run(self._original.report, done, total, note)
