"""The blocking twins of :mod:`corral.recipes.election`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from corral.client import DEFAULT_ACL
from corral.recipes.election import Election as AsyncElection
from corral.recipes.election import LeaderLatch as AsyncLeaderLatch
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.sync.client import Client
from corral.sync.lifetimes import Startable
from corral.sync.recipes.locks.lock import QueueContender
from corral.sync.recipes.ownership import Held

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Self

    from corral.client import Acl
    from corral.recipes.locks.queue_of_claims import Dialect

_T = TypeVar("_T")

__all__ = [
    "Election",
    "LeaderLatch",
]


class Election(QueueContender, of=AsyncElection):
    """An election at ``path``, for a function that must run in only one place::

        def lead(held):
            ...                              # held.token is the fencing token

        Election(zk, "/services/billing/leader").run(lead)

    The arguments are those of :class:`~corral.sync.recipes.Lock`. An election can also be used like a lock.
    """

    _original: AsyncElection

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        portal = client._portal
        self._stand_for(portal, portal.run(AsyncElection, client._original, path, identifier, acl=acl, dialect=dialect))

    def run(self, lead: Callable[[Held], _T]) -> _T:
        """Take part until ``lead(held)`` has returned as the leader. Returns its result.

        If the leadership is lost, ``lead`` is cancelled, and called again after the next victory. It should end quickly
        then, because there may be another leader. A lost connection does not end the leadership at once; check
        ``held.is_certain``. An exception of ``lead`` ends the participation and is raised. If this call is cancelled,
        so is ``lead``.

        Raises RuntimeError if this object already takes part, and ClientClosedError when the client is closed.
        """
        return self._portal.call(self._original.run, self._portal.body(lead))

    def leader(self) -> str | None:
        """The identifier of the leader; None if there are no contenders. A new leader may not have noticed yet that it
        leads.
        """
        return self._portal.call(self._original.leader)


class LeaderLatch(Startable, of=AsyncLeaderLatch):
    """Takes part in an election from start to close, and knows whether it leads::

        with LeaderLatch(zk, "/services/billing/leader") as latch:
            latch.wait()
            while latch.is_leader:
                ...

    After a loss of the leadership it competes again. The arguments are those of :class:`~corral.sync.recipes.Lock`,
    with whose claims it competes. In CURATOR's dialect it competes with Curator's LeaderLatch.
    """

    _original: AsyncLeaderLatch

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        portal = client._portal
        self._stand_for(
            portal, portal.run(AsyncLeaderLatch, client._original, path, identifier, acl=acl, dialect=dialect)
        )

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def identifier(self) -> str:
        """The name that other clients see."""
        return self._original.identifier

    @property
    def is_leader(self) -> bool:
        """Whether it leads, as far as the client knows."""
        return self._original.is_leader

    @property
    def is_certain(self) -> bool:
        """Whether it leads and there is a connection. Without a connection the leadership can be lost at any moment."""
        return self._original.is_certain

    @property
    def held(self) -> Held | None:
        """The leadership with its fencing token; None while it does not lead."""
        return Held._of(self._portal, found) if (found := self._original.held) is not None else None

    def wait(self, *, timeout: float | None = None) -> Held:
        """Wait for the leadership. Raises TimeoutError, or the exception that has ended the participation."""
        return Held._of(self._portal, self._portal.call(self._original.wait, timeout=timeout))

    def on_change(self, callback: Callable[[bool], object]) -> None:
        """Call ``callback(True)`` when this client becomes the leader, and ``callback(False)`` when it no longer is."""
        self._portal.run(self._original.on_change, self._portal.callback(callback))

    def off_change(self, callback: Callable[[bool], object]) -> None:
        """Stop calling ``callback``."""
        self._portal.run(self._original.off_change, self._portal.callback(callback))

    def contenders(self) -> list[str]:
        """The identifiers of all contenders, the leader first."""
        return self._portal.call(self._original.contenders)

    def start(self) -> Self:
        """Begin to compete, in the background. ``with`` calls this."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Give up the leadership, or the place in the queue. Returns when the claim is deleted, or will be in a
        moment.
        """
        self._portal.leave(self._original.close)
