"""The blocking twins of :mod:`corral.recipes.locks.lease`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.locks.lease import Lease as AsyncLease
from corral.sync.client import Client
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl


__all__ = [
    "Lease",
]


class Lease(Twin[AsyncLease], of=AsyncLease):
    """Exclusive use of ``path`` for ``duration`` seconds, for the holder called ``identifier``::

        lease = Lease(zk, "/leases/nightly", duration=4200)
        if lease.take():
            ...                              # until lease.remaining is 0; take() again renews it

    Args:
        client: the client.
        path: the directory of the lease. It is created if necessary, and stays.
        duration: seconds.
        identifier: the name of the holder, which must stay the same after a restart; by default the host name.
        acl: for all znodes that are created.
    """

    def __init__(
        self,
        client: Client,
        path: str,
        duration: float,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
    ) -> None:
        portal = client._portal
        self._stand_for(portal, portal.run(AsyncLease, client._original, path, duration, identifier, acl=acl))

    @property
    def client(self) -> Client:
        return Client._of(self._portal, self._original.client)

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def duration(self) -> float:
        return self._original.duration

    @property
    def identifier(self) -> str:
        return self._original.identifier

    @property
    def token(self) -> int | None:
        """The fencing token of the last successful :meth:`take`. It is larger than those of all earlier holders."""
        return self._original.token

    def __bool__(self) -> bool:
        """Return True, with a warning unless it was taken: a lease of kazoo is true only for its holder."""
        return self._original.__bool__()

    @property
    def remaining(self) -> float:
        """The remaining seconds; 0 if this holder does not have the lease."""
        return self._original.remaining

    def take(self) -> bool:
        """Take or renew the lease for the whole duration. Returns False if another holder has it.

        Without a connection this waits for one. If the call is cancelled, the lease may have been taken all the same.
        Raises ValueError if the data is not a lease.
        """
        return self._portal.call(self._original.take)

    def release(self) -> None:
        """End the lease early. Does nothing if another holder has it. Raises as :meth:`take`."""
        self._portal.leave(self._original.release)

    def holder(self) -> str | None:
        """The identifier of the current or last holder; None after a release."""
        return self._portal.call(self._original.holder)
