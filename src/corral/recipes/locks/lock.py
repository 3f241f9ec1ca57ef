"""A lock: one owner at a time, served in the order of arrival."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.client.errors import NoNodeError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.recipes.locks.acquisition import Contender, QueueAcquisition
from corral.recipes.locks.queue_of_claims import KAZOO, in_order
from corral.recipes.sequences import read_czxids

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl, Client
    from corral.recipes.locks.acquisition import Acquisition
    from corral.recipes.locks.queue_of_claims import Dialect


class QueueContender(Contender):
    """A contender that waits in a queue of claims at ``path``."""

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None,
        acl: Sequence[Acl],
        *,
        name: str,
        shared: bool,
        parents: bool = True,
    ) -> None:
        super().__init__(client, path, identifier, acl)
        self._name = name
        self._is_shared = shared
        self._makes_parents = parents

    def _begin(self, *, wait: bool) -> Acquisition:
        return QueueAcquisition(
            self.client,
            self.path,
            self._name,
            self.identifier.encode(),
            self._acl,
            shared=self._is_shared,
            wait=wait,
            parents=self._makes_parents,
        )

    async def contenders(self) -> list[str]:
        """The identifiers of the owner and of the waiting clients, in order."""
        try:
            names = await self.client.get_children(self.path)
        except NoNodeError:
            return []
        return await self._identifiers(self.path, in_order(names, await read_czxids(self.client, self.path, names)))


@with_kazoo_hints
class Lock(QueueContender):
    """An exclusive lock on ``path``::

        lock = Lock(zk, "/locks/orders")
        async with lock as held:
            ...                              # held.token is the fencing token, held.lost() waits for the loss

    One object is one contender. The lock is not re-entrant: acquiring it again while it is held raises RuntimeError.
    After a loss it can be acquired again.

    Args:
        client: the client.
        path: the directory of the claims. It is created if necessary, and stays.
        identifier: the name that other clients see; by default ``host:pid``.
        acl: for the claims, and for the directory if it is created.
        dialect: the names of the claims. kazoo's locks and elections see those of KAZOO, and Curator's
            InterProcessMutex those of CURATOR. This lock sees both.
    """

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        super().__init__(client, path, identifier, acl, name=dialect.lock, shared=False)
