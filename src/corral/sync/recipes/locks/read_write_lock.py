"""The blocking twins of :mod:`corral.recipes.locks.read_write_lock`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.recipes.locks.read_write_lock import ReadLock as AsyncReadLock
from corral.recipes.locks.read_write_lock import ReadWriteLock as AsyncReadWriteLock
from corral.recipes.locks.read_write_lock import WriteLock as AsyncWriteLock
from corral.sync.client import Client
from corral.sync.recipes.locks.lock import QueueContender
from corral.sync.recipes.ownership import Held
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl
    from corral.recipes.locks.queue_of_claims import Dialect


__all__ = [
    "ReadLock",
    "ReadWriteLock",
    "WriteLock",
]


class ReadWriteLock(Twin[AsyncReadWriteLock], of=AsyncReadWriteLock):
    """A read-write lock on ``path``::

        lock = ReadWriteLock(zk, "/locks/report")
        with lock.read:
            ...
        with lock.write as held:
            ...
            lock.write.downgrade(held)      # continue as a reader

    ``read`` and ``write`` are used like a :class:`~corral.sync.recipes.Lock`, and the arguments are the same. A
    reader cannot become a writer: it would wait for itself.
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
        portal = client._portal
        self._stand_for(
            portal, portal.run(AsyncReadWriteLock, client._original, path, identifier, acl=acl, dialect=dialect)
        )

    @property
    def read(self) -> ReadLock:
        return ReadLock._of(self._portal, self._original.read)

    @property
    def write(self) -> WriteLock:
        return WriteLock._of(self._portal, self._original.write)


class ReadLock(QueueContender, of=AsyncReadLock):
    """The reading side of a :class:`ReadWriteLock`. It waits for earlier writers."""

    _original: AsyncReadLock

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
        self._stand_for(portal, portal.run(AsyncReadLock, client._original, path, identifier, acl=acl, dialect=dialect))


class WriteLock(QueueContender, of=AsyncWriteLock):
    """The writing side of a :class:`ReadWriteLock`. It waits for all earlier readers and writers."""

    _original: AsyncWriteLock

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
            portal, portal.run(AsyncWriteLock, client._original, path, identifier, acl=acl, dialect=dialect)
        )

    def downgrade(self, held: Held) -> None:
        """Turn the writing lock into a reading lock, without releasing it in between.

        The lock keeps its place in the queue and its token, so no waiting writer gets it in between. Afterwards this
        object can be acquired for writing again; it then waits for this reader, too.

        Raises:
            OwnershipLostError: the lock has been lost.
            ValueError: ``held`` was not acquired through this object.
        """
        self._portal.call(self._original.downgrade, held._original)
