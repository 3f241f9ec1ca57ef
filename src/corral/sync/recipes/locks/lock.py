"""The blocking twins of :mod:`corral.recipes.locks.lock`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.locks.lock import Lock as AsyncLock
from corral.recipes.locks.lock import QueueContender as AsyncQueueContender
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.sync.client import Client
from corral.sync.recipes.locks.acquisition import Contender

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl
    from corral.recipes.locks.queue_of_claims import Dialect


__all__ = [
    "Lock",
    "QueueContender",
]


class QueueContender(Contender, of=AsyncQueueContender):
    """A contender that waits in a queue of claims at ``path``."""

    _original: AsyncQueueContender

    def contenders(self) -> list[str]:
        """The identifiers of the owner and of the waiting clients, in order."""
        return self._portal.call(self._original.contenders)


class Lock(QueueContender, of=AsyncLock):
    """An exclusive lock on ``path``::

        lock = Lock(zk, "/locks/orders")
        with lock as held:
            ...                              # held.token is the fencing token, held.lost() waits for the loss

    One object is one contender. The lock is not re-entrant: acquiring it again while it is held raises
    RuntimeError. After a loss it can be acquired again.

    Args:
        client: the client.
        path: the directory of the claims. It is created if necessary, and stays.
        identifier: the name that other clients see; by default ``host:pid``.
        acl: for the claims, and for the directory if it is created.
        dialect: the names of the claims. kazoo's locks and elections see those of KAZOO, and Curator's
            InterProcessMutex those of CURATOR. This lock sees both.
    """

    _original: AsyncLock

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
        self._stand_for(portal, portal.run(AsyncLock, client._original, path, identifier, acl=acl, dialect=dialect))
