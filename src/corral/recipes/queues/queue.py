"""Queues of small messages: first in, first out, or by priority. Each item goes to one taker, at most once.

The znodes below the queue's path (kazoo's Queue can use the same ``entries``)::

    entries/entry-PPP-NNNNNNNNNN    an item: its data, with the priority and the number in its name
    receipts/receipt-...            makes putting and taking exact; ephemeral
    waiting/...-waiting-NNNNNNNNNN  takers in line; ephemeral
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from contextlib import asynccontextmanager, suppress
from random import Random
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from corral.client import ClientClosedError, KeeperError, Znode
from corral.client.errors import BadVersionError, NoNodeError, RequestTooLargeError, TransactionError
from corral.client.kazoo_hints import warn_of_truth, with_kazoo_hints
from corral.client.lifetimes import Closable
from corral.recipes.queues.queue_window import PREFIX, Entries
from corral.recipes.queues.waiting_line import WaitingLine
from corral.recipes.receipts import Receipts
from corral.recipes.retry import retry, shielded

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence

    from corral.client import Client, Transaction

_T = TypeVar("_T")

DEFAULT_PRIORITY: Final = 100
PRIORITY_MAX: Final = 999
_READ_AHEAD: Final = 64
"""The largest number of items that are read ahead."""
_READ_AHEAD_BYTES: Final = 256 * 1024
"""The largest number of bytes that are read ahead, if the next items are as large as the last one."""
_OPERATION_BYTES: Final = 128
"""The bytes that an item needs in a request besides its path and its data, rounded up."""


@with_kazoo_hints
class BaseQueue(Closable, Generic[_T]):
    """The base class of all queues: putting, and waiting for an item. ``_T`` is what taking returns."""

    def __init__(self, zk: Client, path: str, *, claims: str | None = None, random: Random | None = None) -> None:
        zk.check_path(path)
        self._zk = zk
        self.path: str = path.rstrip("/")
        self._entries = Entries(
            zk,
            f"{self.path}/entries",
            random if random is not None else Random(),
            claims=f"{self.path}/{claims}" if claims is not None else None,
        )
        self._receipts = Receipts(zk, f"{self.path}/receipts")
        self._line = WaitingLine(zk, f"{self.path}/waiting")
        self._turn = asyncio.Lock()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path}>"

    def __bool__(self) -> bool:
        """Return True, with a warning: an empty queue of kazoo is false."""
        warn_of_truth(f"{self.path}: a queue is true even if it is empty; use size()")
        return True

    async def close(self) -> None:
        """Remove this object's watches and receipts. The queue and its items stay. Without this call, they end with the
        session."""
        await self._entries.close()
        await self._receipts.close()

    async def size(self) -> int:
        """The number of items that the client's server knows of, including those that are being processed."""
        stat = await retry(self._zk, lambda: self._zk.exists(self._entries.path))
        return stat.num_children if stat is not None else 0

    # Putting

    async def _put(self, items: Iterable[bytes], prefix: str) -> None:
        """Add the items in one transaction, in this order."""
        path = f"{self._entries.path}/{prefix}"
        data = list(items)
        self._check_size(path, data)

        def fill(transaction: Transaction) -> None:
            for each in data:
                transaction.create(path, each, sequential=True)

        while data:
            try:
                await self._receipts.commit(fill)
            except TransactionError as error:
                if not isinstance(error.__cause__, NoNodeError):
                    raise error.__cause__ or error from None
                await retry(self._zk, lambda: self._zk.ensure(self._entries.path))
            else:
                return

    def _check_size(self, path: str, items: Sequence[bytes]) -> None:
        for each in items:
            if not isinstance(each, (bytes, bytearray, memoryview)):
                raise TypeError(f"{self.path}: an item is bytes, not {type(each).__name__}")
        limit = self._zk.settings.max_request_bytes
        fixed = len(f"{self._zk.settings.chroot}{self._entries.path}/{PREFIX}".encode()) + _OPERATION_BYTES
        needed = fixed + sum(fixed + len(each) for each in items)
        if needed > limit:
            what = f"an item of {len(items[0])} bytes" if len(items) == 1 else f"{len(items)} items at once"
            raise RequestTooLargeError(
                f"{self.path}: {what} would need a request of {needed} bytes; servers accept {limit} unless "
                "jute.maxbuffer and max_request_bytes say more"
            )

    # Taking

    async def _wait_for(self, attempt: Callable[[], Awaitable[_T | None]]) -> _T:
        """Repeat ``attempt`` until it finds an item, each time that there may be a new one."""
        found = await attempt()
        if found is not None:
            return found
        try:
            # Only one task of this process waits in line. The others wait for that one.
            async with self._turn, self._line.waiting():
                while True:
                    changed = self._entries.changed.next
                    found = await attempt()
                    if found is not None:
                        return found
                    await self._entries.renew_if_worn()
                    await self._sleep_until(changed)
        except BaseException:
            if found is not None:
                await self._undo(found)
            raise

    @abstractmethod
    async def _undo(self, found: _T) -> None:
        """Put back what was found, because the taker was cancelled."""

    async def _sleep_until(self, changed: asyncio.Event) -> None:
        await changed.wait()

    @asynccontextmanager
    async def _picked(self, count: int, before: str | None = None) -> AsyncIterator[list[str]]:
        """The next names. If the block fails, the names that are still in the list are put back into the window."""
        names = self._entries.pick(count, before)
        try:
            yield names
        except BaseException:
            self._entries.give_back(names)
            raise


class TakingQueue(BaseQueue[list[tuple[str, Znode]]]):
    """A queue whose items are deleted when they are taken."""

    def __init__(self, zk: Client, path: str, *, random: Random | None = None) -> None:
        """Prepare it; nothing is sent. ``random`` spreads takers that try to take the same items."""
        super().__init__(zk, path, random=random)
        self._read_before: dict[str, Znode] = {}
        self._last_bytes = _READ_AHEAD_BYTES
        self._is_reading_ahead = False

    async def take(self) -> bytes:
        """Take the next item. Waits for one.

        The transaction that deletes the item also writes a receipt. So a lost connection neither loses nor
        repeats an item. If the call is cancelled and an item has been taken by then, the item is put back at its place;
        without a connection, that waits for one.

        Raises:
            ConnectionLoss: the session ended while the request was in flight. An item may have been taken, and is then
                lost, because this queue delivers at most once.
        """
        return _data(await self._wait_for(lambda: self._try(1)))[0]

    async def take_now(self) -> bytes | None:
        """Take the next item; None if the client's server knows of none. Raises as :meth:`take`."""
        found = await self._try(1)
        return _data(found)[0] if found is not None else None

    async def take_many(self, at_most: int) -> list[bytes]:
        """Take 1 to ``at_most`` items in one transaction. Waits for the first. Raises as :meth:`take`."""
        if at_most < 1:
            raise ValueError(f"at_most={at_most!r} is not positive")
        return _data(await self._wait_for(lambda: self._try(at_most)))

    async def _try(self, at_most: int) -> list[tuple[str, Znode]] | None:
        while True:
            await self._entries.refresh()
            async with self._picked(at_most, self._bound()) as names:
                if not names:
                    return None
                taken = await self._remove(await self._read(names))
                if taken:
                    return taken

    def _bound(self) -> str | None:
        """Only names that sort before this one may be taken now; None: all."""
        return None

    async def _read(self, names: list[str]) -> list[tuple[str, Znode]]:
        """The items with these names that still exist. Also reads some of the next items ahead."""
        missing = [name for name in names if name not in self._read_before]
        if missing and len(names) == 1 and not self._is_reading_ahead:
            count = min(_READ_AHEAD, _READ_AHEAD_BYTES // (self._last_bytes + 1))
            self._is_reading_ahead = True
            try:
                # This replaces everything that was read ahead, because other takers may have taken some of it.
                self._read_before = await retry(self._zk, lambda: self._get(missing + self._entries.upcoming(count)))
            finally:
                self._is_reading_ahead = False
        elif missing:
            # Another task may have replaced the dictionary meanwhile.
            read = await retry(self._zk, lambda: self._get(missing))
            self._read_before.update(read)
        found = [(name, self._read_before.pop(name)) for name in names if name in self._read_before]
        if found:
            self._last_bytes = len(found[-1][1].data)
        else:
            self._entries.collided()
        return found

    async def _get(self, names: list[str]) -> dict[str, Znode]:
        results = await asyncio.gather(
            *[self._zk.get(f"{self._entries.path}/{name}") for name in names], return_exceptions=True
        )
        found = {}
        for name, result in zip(names, results, strict=True):
            if isinstance(result, Znode):
                found[name] = result
            elif not isinstance(result, NoNodeError):
                raise result
        return found

    async def _remove(self, items: list[tuple[str, Znode]]) -> list[tuple[str, Znode]]:
        """Take the items that no other taker takes."""

        def fill(transaction: Transaction) -> None:
            for name, znode in items:
                transaction.delete(f"{self._entries.path}/{name}", version=znode.stat.version)

        while items:
            removal = asyncio.ensure_future(self._receipts.commit(fill))
            try:
                await shielded(removal)
            except asyncio.CancelledError:
                with suppress(KeeperError, ClientClosedError):
                    await removal
                    await self._undo(items)
                raise
            except TransactionError as error:
                name, _ = items.pop(error.index)
                if isinstance(error.__cause__, NoNodeError):
                    self._entries.collided()
                elif isinstance(error.__cause__, BadVersionError):
                    # Another client has changed it: read it again.
                    self._entries.give_back([name])
                else:
                    raise error.__cause__ or error from None
            else:
                self._entries.succeeded()
                break
        return items

    async def _undo(self, found: list[tuple[str, Znode]]) -> None:
        def fill(transaction: Transaction) -> None:
            for name, znode in found:
                transaction.create(f"{self._entries.path}/{name}", znode.data)

        with suppress(KeeperError, ClientClosedError):
            await self._receipts.commit(fill)


@with_kazoo_hints
class Queue(TakingQueue):
    """A queue, first in, first out::

        queue = corral.recipes.Queue(zk, "/jobs")
        await queue.put(b"resize 17.png")
        item = await queue.take()

    A single taker gets the items in order. Several takers that try to take the same items choose among the first few,
    and among more of them as long as they collide.

    From the first :meth:`take` on, a taker gets an event for each item that is added or removed. Close the queue to end
    that.
    """

    async def put(self, item: bytes) -> None:
        """Add an item, exactly once, even if connections are lost.

        If the call is cancelled, the item may or may not be in the queue.

        Raises:
            RequestTooLargeError: the item does not fit into a request; nothing was sent.
            ConnectionLoss: the session ended while the request was in flight. The item may or may not be in the queue.
            NoAuthError, QuotaExceededError: the service refuses the item; nothing was added.
        """
        await self._put([item], priority_prefix(DEFAULT_PRIORITY))

    async def put_many(self, items: Iterable[bytes]) -> None:
        """Add all items or none, in this order. All must fit into one request. Raises as :meth:`put`."""
        await self._put(items, priority_prefix(DEFAULT_PRIORITY))


@with_kazoo_hints
class PriorityQueue(TakingQueue):
    """A queue in which the smallest priority comes first, and then the item that was added first.

    Otherwise it is like :class:`Queue`.
    """

    async def put(self, item: bytes, priority: int = DEFAULT_PRIORITY) -> None:
        """Add an item, as :meth:`Queue.put`. ``priority`` is from 0 (first) to 999. Raises ValueError for another
        one."""
        await self._put([item], priority_prefix(priority))

    async def put_many(self, items: Iterable[bytes], priority: int = DEFAULT_PRIORITY) -> None:
        """Add all items or none, with the same priority. All must fit into one request. Raises as :meth:`put`."""
        await self._put(items, priority_prefix(priority))


def _data(items: list[tuple[str, Znode]]) -> list[bytes]:
    return [znode.data for _, znode in items]


def priority_prefix(priority: int) -> str:
    """The beginning of an item's name. Raises TypeError and ValueError."""
    if not isinstance(priority, int) or isinstance(priority, bool):
        raise TypeError(f"a priority is an int, not {priority!r}")
    if not 0 <= priority <= PRIORITY_MAX:
        raise ValueError(f"priority {priority} is not between 0 and {PRIORITY_MAX}")
    return f"{PREFIX}{priority:03d}-"
