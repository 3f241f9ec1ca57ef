"""A queue that delivers at least once. A taker claims an item while it processes it, and deletes it when that is done.

The znodes are those of kazoo's LockingQueue, so its clients can put and take, too::

    entries/entry-PPP-NNNNNNNNNN    an item
    taken/entry-PPP-NNNNNNNNNN      the claim on it: ephemeral, with the name of the taker

``receipts`` and ``waiting`` are the same as in :mod:`corral.recipes.queues.queue`.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from typing import TYPE_CHECKING

from corral.client import ClientClosedError, ConnectionLoss, Created, KeeperError, SessionExpired
from corral.client.errors import NodeExistsError, NoNodeError, NotReadOnlyError, TransactionError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.recipes.ownership import Held, OwnershipLostError
from corral.recipes.queues.queue import DEFAULT_PRIORITY, BaseQueue, priority_prefix
from corral.recipes.receipts import ignore_outcome
from corral.recipes.retry import delete_own, retry, shielded, wait_for_writes

if TYPE_CHECKING:
    from collections.abc import Iterable
    from random import Random
    from types import TracebackType

    from corral.client import Client, Session


class ClaimedItem(Held):
    """An item that is being processed. The end of the block acknowledges it; an exception returns it to the queue.

    It is also a :class:`~corral.recipes.Held`: it has a fencing token, and notices its loss. If the session ends,
    another taker gets the item.
    """

    def __init__(self, zk: Client, session: Session, claim: Created, entry: str, data: bytes) -> None:
        super().__init__(zk, session, claim)
        self.data = data
        self._entry = entry
        self._is_done = False

    async def ack(self) -> None:
        """Acknowledge the item, which deletes it. Returns when it is deleted.

        Without a connection this waits for one until the session ends. If the call is cancelled, the acknowledgement
        continues in the background.

        Raises OwnershipLostError if the session has ended. The item will be delivered again, unless the session ended
        during the acknowledgement.
        """
        self.check()
        self._is_done = True
        await self.release()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            await self.release()
        elif self.is_held or self.is_lost:
            await self.ack()

    async def _remove(self) -> None:
        if not self._is_done:
            await super()._remove()
            return
        while not self.session.has_ended:
            try:
                # Only this session can delete its claim, so the item is deleted only while the claim exists.
                async with self.client.transaction() as transaction:
                    transaction.delete(self.path)
                    transaction.delete(self._entry)
            except NotReadOnlyError:
                await wait_for_writes(self.client)
            except ConnectionLoss:
                if await retry(self.client, lambda: self.client.exists(self._entry)) is None:
                    return
            except SessionExpired:
                break
            except TransactionError as error:
                if not isinstance(error.__cause__, NoNodeError):
                    raise
                # An earlier attempt was successful and its reply was lost, or another client has deleted the claim or
                # the item.
                if await retry(self.client, lambda: self.client.exists(self._entry)) is None:
                    await super()._remove()
                    return
                break
            else:
                return
        raise OwnershipLostError(f"{self.path} was lost before the item was acknowledged")


@with_kazoo_hints
class LockingQueue(BaseQueue[ClaimedItem]):
    """Delivers each item until it has been processed::

        queue = corral.recipes.LockingQueue(zk, "/jobs")
        async with await queue.take() as item:
            process(item.data)

    Each item is delivered at least once. It is delivered again if its taker dies, loses its session or fails, even if
    the work was done and only the acknowledgement is missing. Two takers can have the same item only if the session of
    one has ended; its ``token`` is the smaller one.

    Items are taken by priority, and then in the order in which they were put. An item that is delivered again keeps its
    place. Takers that try to take the same item choose among the first few of the same priority.
    """

    def __init__(self, zk: Client, path: str, *, name: str | None = None, random: Random | None = None) -> None:
        """Prepare it; nothing is sent. ``name`` is written into the claims, for people to read."""
        super().__init__(zk, path, claims="taken", random=random)
        self._taken = f"{self.path}/taken"
        self._name = f"{name} " if name is not None else ""

    async def put(self, item: bytes, priority: int = DEFAULT_PRIORITY) -> None:
        """Add an item, exactly once. ``priority`` is from 0 (first) to 999. Otherwise like :meth:`Queue.put
        <corral.recipes.Queue.put>`."""
        await self._put([item], priority_prefix(priority))

    async def put_many(self, items: Iterable[bytes], priority: int = DEFAULT_PRIORITY) -> None:
        """Add all items or none, with the same priority. All must fit into one request. Raises as :meth:`put`."""
        await self._put(items, priority_prefix(priority))

    async def take(self, *, timeout: float | None = None) -> ClaimedItem:
        """Claim the next item that no taker processes. Waits for one; raises TimeoutError after ``timeout`` seconds.

        Continues after lost connections and sessions. A cancelled call leaves no claim behind; without a connection it
        waits for one until the session ends.
        """
        if timeout is not None and not timeout > 0:
            raise ValueError(f"timeout={timeout!r} is not positive; use take_now() to return at once")
        try:
            async with asyncio.timeout(timeout):
                return await self._wait_for(self.take_now)
        except TimeoutError:
            raise TimeoutError(f"{self.path}: no item within {timeout} s") from None

    async def take_now(self) -> ClaimedItem | None:
        """Claim the next item without waiting; None if the client's server knows of none."""
        while True:
            await self._entries.refresh()
            async with self._picked(1) as names:
                if not names:
                    return None
                item = await self._take(names[0])
                if item is not None:
                    self._entries.succeeded()
                    return item
                self._entries.collided()

    async def _undo(self, found: ClaimedItem) -> None:
        await found.release()

    async def _take(self, name: str) -> ClaimedItem | None:
        """Claim an item. Returns None if another taker has it or has finished it."""
        zk = self._zk
        entry = f"{self._entries.path}/{name}"
        # The item is read together with the claim, in the same round trip.
        reading = asyncio.ensure_future(zk.get(entry))
        reading.add_done_callback(ignore_outcome)
        claimed = await self._claim(entry, f"{self._taken}/{name}")
        if claimed is None:
            return None
        session, claim = claimed
        try:
            try:
                znode = await reading
            except (ConnectionLoss, SessionExpired):
                znode = await retry(zk, lambda: zk.get(entry))
        except BaseException as error:
            await delete_own(zk, claim)
            if isinstance(error, NoNodeError):
                return None
            raise
        return ClaimedItem(zk, session, claim, entry, znode.data)

    async def _claim(self, entry: str, claim: str) -> tuple[Session, Created] | None:
        creation = asyncio.ensure_future(self._create_claim(entry, claim))
        try:
            return await shielded(creation)
        except asyncio.CancelledError:
            with suppress(KeeperError, ClientClosedError):
                if await creation is not None:
                    await delete_own(self._zk, claim)
            raise

    async def _create_claim(self, entry: str, claim: str) -> tuple[Session, Created] | None:
        zk = self._zk
        # After a lost connection, this marker shows whether the claim is the own one.
        mark = f"{self._name}{secrets.token_hex(16)}".encode()
        is_in_doubt = False
        while True:
            session = zk.session
            if session is None:
                await zk.connected()
                continue
            transaction = zk.transaction()
            transaction.check(entry)
            transaction.create(claim, mark, ephemeral=True)
            try:
                created = (await transaction.commit())[1]
            except NotReadOnlyError:
                await wait_for_writes(zk)
            except SessionExpired:
                await zk.connected()
            except ConnectionLoss:
                is_in_doubt = True
                found = await self._find_own(claim, mark, session)
                if found is not None:
                    return session, found
            except TransactionError as error:
                if isinstance(error.__cause__, NodeExistsError):
                    found = await self._find_own(claim, mark, session) if is_in_doubt else None
                    return (session, found) if found is not None else None
                if not isinstance(error.__cause__, NoNodeError):
                    raise error.__cause__ or error from None
                if error.index == 0:
                    return None
                await retry(zk, lambda: zk.ensure(self._taken))
            else:
                assert isinstance(created, Created)
                return session, created

    async def _find_own(self, claim: str, mark: bytes, session: Session) -> Created | None:
        """The claim, if it has this marker and belongs to the current session."""
        try:
            data, stat = await retry(self._zk, lambda: self._zk.get(claim))
        except NoNodeError:
            return None
        is_own = data == mark and stat.ephemeral_owner == session.id and not session.has_ended
        return Created(claim, stat) if is_own else None
