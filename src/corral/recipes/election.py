"""Leader election: one of many clients leads, and another one follows when it ends."""

from __future__ import annotations

import asyncio
import inspect
import logging
from typing import TYPE_CHECKING, TypeVar

from corral.client import DEFAULT_ACL, ClientClosedError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.lifetimes import Startable
from corral.client.streams import Publisher
from corral.recipes.locks.lock import QueueContender
from corral.recipes.locks.queue_of_claims import KAZOO
from corral.recipes.ownership import OwnershipLostError
from corral.recipes.retry import shielded

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from typing import Self

    from corral.client import Acl, Client
    from corral.recipes.locks.queue_of_claims import Dialect
    from corral.recipes.ownership import Held

_T = TypeVar("_T")

log = logging.getLogger("corral.recipes")


@with_kazoo_hints
class Election(QueueContender):
    """An election at ``path``, for a coroutine that must run in only one place::

        async def lead(held):
            ...                              # held.token is the fencing token

        await Election(zk, "/services/billing/leader").run(lead)

    The arguments are those of :class:`~corral.recipes.Lock`. An election can also be used like a lock.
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

    async def run(self, lead: Callable[[Held], Awaitable[_T]]) -> _T:
        """Take part until ``lead(held)`` has returned as the leader. Returns its result.

        If the leadership is lost, ``lead`` is cancelled, and called again after the next victory. It should end quickly
        then, because there may be another leader. A lost connection does not end the leadership at once; check
        ``held.is_certain``. An exception of ``lead`` ends the participation and is raised. If this call is cancelled,
        so is ``lead``.

        Raises RuntimeError if this object already takes part, and ClientClosedError when the client is closed.
        """
        _check_takes_held(lead)
        while True:
            held = await self.acquire()
            try:
                async with held, held.cancelling():
                    return await lead(held)
            except OwnershipLostError:
                # ``lead`` may have lost something else that it held.
                if not held.is_lost:
                    raise

    async def leader(self) -> str | None:
        """The identifier of the leader; None if there are no contenders. A new leader may not have noticed yet that it
        leads."""
        contenders = await self.contenders()
        return contenders[0] if contenders else None


class LeaderLatch(Startable):
    """Takes part in an election from start to close, and knows whether it leads::

        async with LeaderLatch(zk, "/services/billing/leader") as latch:
            await latch.wait()
            while latch.is_leader:
                ...

    After a loss of the leadership it competes again. The arguments are those of :class:`~corral.recipes.Lock`, with
    whose claims it competes. In CURATOR's dialect it competes with Curator's LeaderLatch.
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
        self._contender = QueueContender(client, path, identifier, acl, name=dialect.latch, shared=False)
        self._task: asyncio.Task[None] | None = None
        self._held: Held | None = None
        self._waiting: set[asyncio.Future[Held]] = set()
        self._changes: Publisher[bool] = Publisher(self)

    def __repr__(self) -> str:
        return f"<LeaderLatch {self.path} {self.identifier}{' leads' if self.is_leader else ''}>"

    @property
    def path(self) -> str:
        return self._contender.path

    @property
    def identifier(self) -> str:
        """The name that other clients see."""
        return self._contender.identifier

    @property
    def is_leader(self) -> bool:
        """Whether it leads, as far as the client knows."""
        return self._held is not None and self._held.is_held

    @property
    def is_certain(self) -> bool:
        """Whether it leads and there is a connection. Without a connection the leadership can be lost at any moment."""
        return self._held is not None and self._held.is_certain

    @property
    def held(self) -> Held | None:
        """The leadership with its fencing token; None while it does not lead."""
        return self._held if self.is_leader else None

    async def wait(self, *, timeout: float | None = None) -> Held:
        """Wait for the leadership. Raises TimeoutError, or the exception that has ended the participation."""
        if self._task is None:
            raise RuntimeError(f"{self!r} has not been started")
        if self._held is not None and self._held.is_held:
            return self._held
        future: asyncio.Future[Held] = asyncio.get_running_loop().create_future()
        self._waiting.add(future)
        self._task.add_done_callback(self._wake)
        try:
            async with asyncio.timeout(timeout):
                return await future
        finally:
            self._waiting.discard(future)
            self._task.remove_done_callback(self._wake)

    def _wake(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        for future in self._waiting:
            if not future.done():
                future.set_exception(error or RuntimeError(f"{self!r} is closed"))

    def on_change(self, callback: Callable[[bool], object]) -> None:
        """Call ``callback(True)`` when this client becomes the leader, and ``callback(False)`` when it no longer is."""
        self._changes.add(callback)

    def off_change(self, callback: Callable[[bool], object]) -> None:
        """Stop calling ``callback``."""
        self._changes.remove(callback)

    async def contenders(self) -> list[str]:
        """The identifiers of all contenders, the leader first."""
        return await self._contender.contenders()

    async def start(self) -> Self:
        """Begin to compete, in the background. ``async with`` calls this."""
        if self._task is not None:
            raise RuntimeError(f"{self!r} cannot be started twice; make another one")
        self._task = asyncio.create_task(self._take_part(), name=f"latch {self.path}")
        self._task.add_done_callback(_log_failure)
        return self

    async def close(self) -> None:
        """Give up the leadership, or the place in the queue. Returns when the claim is deleted, or will be in a
        moment."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _take_part(self) -> None:
        while True:
            held = await self._contender.acquire()
            if held.is_lost:
                continue
            try:
                self._held = held
                for future in self._waiting:
                    if not future.done():
                        future.set_result(held)
                self._changes.publish(True)
                held.on_lost(self._lost)
                await held.lost()
            finally:
                if held.is_held:
                    held.off_lost(self._lost)
                    removal = held.start_release()
                    self._changes.publish(False)
                    await shielded(removal)

    def _lost(self) -> None:
        self._changes.publish(False)


def _check_takes_held(lead: Callable[..., object]) -> None:
    """Raise TypeError now, and not only when this client becomes the leader."""
    try:
        inspect.signature(lead, follow_wrapped=False).bind(None)
    except ValueError:
        # Some built-in functions have no signature.
        return
    except TypeError as error:
        raise TypeError(f"run() calls its function with one argument ({error}): use run(lambda held: ...)") from None


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and not isinstance(error := task.exception(), ClientClosedError | None):
        log.error("%s has stopped competing: %s", task.get_name(), error)
