"""The blocking twins of :mod:`corral.recipes.locks.semaphore`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.recipes.locks.semaphore import Semaphore as AsyncSemaphore
from corral.sync.client import Client
from corral.sync.recipes.locks.acquisition import Contender

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl
    from corral.recipes.locks.queue_of_claims import Dialect


__all__ = [
    "Semaphore",
]


class Semaphore(Contender, of=AsyncSemaphore):
    """At most ``permits`` owners of ``path`` at a time::

        semaphore = Semaphore(zk, "/limits/imports", 3)
        with semaphore as held:
            ...

    One object can hold several permits; each needs its own ``acquire()`` or ``hold()``. Clients are served in the
    order of their arrival. ``try_acquire()`` also returns None while another client is just being served.

    Args:
        client: the client.
        path: the znode of the semaphore, with the number of permits as its data. It is created if necessary, and
        stays. permits: the number of permits. All clients must give the same.
        identifier: the name that other clients see; by default ``host:pid``.
        acl: for all znodes that are created.
        dialect: KAZOO shares the permits with kazoo's semaphores, CURATOR with InterProcessSemaphoreV2.

    ``acquire()`` and ``try_acquire()`` raise ValueError if the semaphore has another number of permits.
    """

    _original: AsyncSemaphore

    def __init__(
        self,
        client: Client,
        path: str,
        permits: int,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        portal = client._portal
        self._stand_for(
            portal, portal.run(AsyncSemaphore, client._original, path, permits, identifier, acl=acl, dialect=dialect)
        )

    @property
    def permits(self) -> int:
        return self._original.permits

    @property
    def dialect(self) -> Dialect:
        return self._original.dialect

    @property
    def queue_path(self) -> str:
        return self._original.queue_path

    @property
    def leases_path(self) -> str:
        return self._original.leases_path

    def agree(self) -> None:
        """Create the znodes if necessary, and check that all clients give the same number of permits."""
        self._portal.call(self._original.agree)

    def holders(self) -> list[str]:
        """The identifiers of the owners of permits, in no particular order."""
        return self._portal.call(self._original.holders)
