"""A read-write lock: many readers, or one writer, served in the order of arrival."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import DEFAULT_ACL
from corral.client.kazoo_hints import with_kazoo_hints
from corral.recipes.locks.lock import QueueContender
from corral.recipes.locks.queue_of_claims import KAZOO, as_shared

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl, Client
    from corral.recipes.locks.queue_of_claims import Dialect
    from corral.recipes.ownership import Held


@with_kazoo_hints
class ReadLock(QueueContender):
    """The reading side of a :class:`ReadWriteLock`. It waits for earlier writers."""

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        super().__init__(client, path, identifier, acl, name=dialect.read, shared=True)


@with_kazoo_hints
class WriteLock(QueueContender):
    """The writing side of a :class:`ReadWriteLock`. It waits for all earlier readers and writers."""

    def __init__(
        self,
        client: Client,
        path: str,
        identifier: str | None = None,
        *,
        acl: Sequence[Acl] = DEFAULT_ACL,
        dialect: Dialect = KAZOO,
    ) -> None:
        super().__init__(client, path, identifier, acl, name=dialect.write, shared=False)
        self._dialect = dialect

    async def downgrade(self, held: Held) -> None:
        """Turn the writing lock into a reading lock, without releasing it in between.

        The lock keeps its place in the queue and its token, so no waiting writer gets it in between. Afterwards this
        object can be acquired for writing again; it then waits for this reader, too.

        Raises:
            OwnershipLostError: the lock has been lost.
            ValueError: ``held`` was not acquired through this object.
        """
        if held is not self._held:
            raise ValueError(f"{held!r} was not acquired through {self!r}")
        directory, _, name = held.path.rpartition("/")
        await held.move(
            f"{directory}/{as_shared(name, held.token, self._dialect)}", self.identifier.encode(), self._acl
        )
        self._held = None


class ReadWriteLock:
    """A read-write lock on ``path``::

        lock = ReadWriteLock(zk, "/locks/report")
        async with lock.read:
            ...
        async with lock.write as held:
            ...
            await lock.write.downgrade(held)      # continue as a reader

    ``read`` and ``write`` are used like a :class:`~corral.recipes.Lock`, and the arguments are the same. A reader
    cannot become a writer: it would wait for itself.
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
        self.read: ReadLock = ReadLock(client, path, identifier, acl=acl, dialect=dialect)
        self.write: WriteLock = WriteLock(client, path, identifier, acl=acl, dialect=dialect)

    def __repr__(self) -> str:
        return f"<ReadWriteLock {self.read.path} {self.read.identifier}>"
