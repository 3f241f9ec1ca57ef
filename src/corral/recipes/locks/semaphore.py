"""A semaphore: a fixed number of owners at a time.

A client that wants a permit first waits for a lock. The owner of the lock waits until a permit is free, and takes it in
a transaction that also checks the lock. A permit is an ephemeral znode, so it returns at the latest with the end of its
owner's session, and none is ever lost.
"""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, ClassVar

from corral.client import DEFAULT_ACL, ConnectionLoss, Created, SessionExpired
from corral.client.errors import BadVersionError, NodeExistsError, NoNodeError, TransactionError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.recipes.locks.acquisition import Acquisition, Contender, QueueAcquisition
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.recipes.ownership import Held

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.client import Acl, Client
    from corral.recipes.locks.queue_of_claims import Dialect


class PermitAcquisition(Acquisition):
    """Waits for the lock, and then for a permit."""

    def __init__(self, semaphore: Semaphore, data: bytes, acl: Sequence[Acl], *, wait: bool) -> None:
        self._semaphore = semaphore
        self._data = data
        self._acl = acl
        self._queue: QueueAcquisition | None = None
        super().__init__(semaphore.client, wait=wait)

    def __repr__(self) -> str:
        return f"permit of {self._semaphore.leases_path}"

    def give_up(self) -> None:
        super().give_up()
        if self._queue is not None:
            self._queue.give_up()

    async def _run(self) -> Held | None:
        while self._is_wanted():
            try:
                await self._semaphore.agree()
            except (SessionExpired, NoNodeError):
                # There is a new session, or the semaphore has just been deleted.
                continue
            if not self._is_wanted():
                break
            self._queue = QueueAcquisition(
                self.client,
                self._semaphore.queue_path,
                self._semaphore.dialect.lock,
                self._data,
                self._acl,
                shared=False,
                wait=self._waits,
            )
            lock = await self._queue.result()
            if lock is None:
                break
            try:
                permit = await self._take(lock)
                is_refused = permit is None and lock.is_held
            except (SessionExpired, NoNodeError):
                # The session has ended, and the lock with it, or the semaphore was deleted: start again.
                continue
            finally:
                await lock.release()
            if permit is not None and not self._is_wanted():
                await permit.release()
            elif permit is not None or is_refused:
                return permit
        return None

    async def _take(self, lock: Held) -> Held | None:
        """Wait for a free permit. Returns None if ``lock`` is lost, or if this attempt was given up or may not wait."""
        lock.on_lost(self._changed.set)
        leases = self._semaphore.leases_path
        while lock.is_held and self._is_wanted():
            self._changed.clear()
            with self._shared_watch.sets(self._changed, leases) as watch:
                in_use = await self.client.persist(lambda: self.client.get_children(leases, watch=watch))
                if len(in_use) < self._semaphore.permits:
                    return await self._create(f"{leases}/lease-{uuid.uuid4().hex}", lock)
                if not self._waits:
                    break
                await self._wait_for_change(leases, self._semaphore.permits)
        return None

    async def _create(self, path: str, lock: Held) -> Held | None:
        # After the end of the lock's session, the permit would belong to the next session, which does not know of it.
        while lock.is_held:
            try:
                async with self.client.transaction() as transaction:
                    transaction.check(lock.path)
                    transaction.create(path, self._data, acl=self._acl, ephemeral=True)
            except ConnectionLoss:
                stat = await self.client.persist(lambda: self.client.exists(path))
            except TransactionError as error:
                if isinstance(error.__cause__, NoNodeError):
                    raise error.__cause__ from None
                raise
            else:
                created = transaction.results[1]
                assert isinstance(created, Created)
                stat = created.stat
            if stat is not None:
                permit = Held(self.client, lock.session, Created(path, stat))
                permit.watch_claim()
                return permit
        return None


@with_kazoo_hints
class Semaphore(Contender):
    """At most ``permits`` owners of ``path`` at a time::

        semaphore = Semaphore(zk, "/limits/imports", 3)
        async with semaphore as held:
            ...

    One object can hold several permits; each needs its own ``acquire()`` or ``hold()``. Clients are served in the order
    of their arrival. ``try_acquire()`` also returns None while another client is just being served.

    Args:
        client: the client.
        path: the znode of the semaphore, with the number of permits as its data. It is created if necessary, and stays.
        permits: the number of permits. All clients must give the same.
        identifier: the name that other clients see; by default ``host:pid``.
        acl: for all znodes that are created.
        dialect: KAZOO shares the permits with kazoo's semaphores, CURATOR with InterProcessSemaphoreV2.

    ``acquire()`` and ``try_acquire()`` raise ValueError if the semaphore has another number of permits.
    """

    _HOLDS_ONE: ClassVar[bool] = False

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
        if not isinstance(permits, int):
            raise TypeError(f"permits={permits!r} is not an integer: use Semaphore(zk, path, permits, identifier)")
        super().__init__(client, path, identifier, acl)
        if permits < 1:
            raise ValueError(f"permits={permits!r} is not positive")
        self.permits = permits
        self.dialect = dialect
        self.queue_path: str = path + dialect.semaphore_queue
        self.leases_path: str = path + dialect.semaphore_leases

    def _begin(self, *, wait: bool) -> Acquisition:
        return PermitAcquisition(self, self.identifier.encode(), self._acl, wait=wait)

    async def agree(self) -> None:
        """Create the znodes if necessary, and check that all clients give the same number of permits."""
        number = b"%d" % self.permits
        try:
            await self.client.persist(lambda: self.client.create(self.path, number, acl=self._acl, parents=True))
        except NodeExistsError:
            znode = await self.client.persist(lambda: self.client.get(self.path))
            # Without data, its creator has not written the number yet, or never does.
            if not znode.data:
                await self._write_number(number, znode.stat.version)
            elif znode.data.isdigit() and int(znode.data) != self.permits:
                raise ValueError(
                    f"{self.path} has {int(znode.data)} permits, not {self.permits}: all clients must give the same"
                ) from None
        if self.leases_path != self.path:
            await self.client.ensure(self.leases_path, acl=self._acl)

    async def _write_number(self, number: bytes, version: int) -> None:
        try:
            await self.client.persist(lambda: self.client.set(self.path, number, version=version))
        except BadVersionError:
            await self.agree()

    async def holders(self) -> list[str]:
        """The identifiers of the owners of permits, in no particular order."""
        try:
            names = await self.client.get_children(self.leases_path)
        except NoNodeError:
            return []
        return await self._identifiers(self.leases_path, names)
