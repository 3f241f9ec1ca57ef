"""Divides the slots of a move among its workers.

Each worker registers below ``/corral_move/NAME/workers``. All compute the same division from that list. A worker
locks a slot before it copies, so that it waits until the one before has ended its transaction. The locks are only for
order: a worker that lost its session without noticing is refused by the target, because a slot has one producer.

Moves into different clusters can have the same name, as a move and its move back do. So a registration has the id of
the target, and each target has its own locks. Workers of the first release register without an id.
"""

from __future__ import annotations

import os
import socket
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, Protocol, Self
from urllib.parse import quote

from corral.client import CREATOR, OPEN
from corral.recipes import Lock, Members, Registration

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from contextlib import AbstractAsyncContextManager

    from corral.client import Client

_ROOT: Final = "/corral_move"


def worker_name() -> str:
    """The name of this process for other workers."""
    return f"{socket.gethostname()}:{os.getpid()}"


class Sharing(Protocol):
    """Says which slots a worker copies."""

    def is_mine(self, slot: int) -> bool:
        """Whether this worker copies the slot."""

    def holding(self, slot: int) -> AbstractAsyncContextManager[None]:
        """Wait until no other worker copies the slot. The block is cancelled if the slot is lost, and raises
        OwnershipLostError then."""


class Alone:
    """The only worker of a move."""

    def is_mine(self, slot: int) -> bool:
        """See :class:`Sharing`."""
        return True

    @asynccontextmanager
    async def holding(self, slot: int) -> AsyncIterator[None]:
        """See :class:`Sharing`."""
        yield


class Shared:
    """One of several workers. Use it with ``async with``."""

    def __init__(
        self, zk: Client, move: str, target_id: str | None, changed: Callable[[], None], *, is_private: bool = False
    ) -> None:
        """``changed`` is called when other slots may belong to this worker.

        ``is_private``: only clients with the identity of ``zk`` get access to the znodes that it creates.
        """
        self._acl = CREATOR if is_private else OPEN
        self._zk = zk
        self._path = f"{_ROOT}/{move}"
        self._name = worker_name()
        self._target = quote(target_id or "", safe="")
        self._members = Members(zk, f"{self._path}/workers")
        self._registration = Registration(zk, f"{self._path}/workers", self._name, self._target.encode(), acl=self._acl)
        self._changed = changed

    async def __aenter__(self) -> Self:
        await self._members.start()
        self._members.on_change(lambda _: self._changed())
        await self._registration.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._registration.close()
        await self._members.close()

    async def has_workers(self) -> bool:
        """Whether any worker of this move is registered now."""
        await self._zk.sync(self._path)
        async with Members(self._zk, self._members.group) as members:
            return bool(self._names_in(members))

    def _names_in(self, members: Members) -> list[str]:
        return [member.name for member in members if member.data in (b"", self._target.encode())]

    def is_mine(self, slot: int) -> bool:
        """See :class:`Sharing`."""
        # The order is by name. A worker that is not in the list yet gets nothing.
        names = self._names_in(self._members)
        return bool(names) and names[slot % len(names)] == self._name

    @asynccontextmanager
    async def holding(self, slot: int) -> AsyncIterator[None]:
        """See :class:`Sharing`."""
        lock = Lock(self._zk, f"{self._path}/slots/{slot}-{self._target}", self._name, acl=self._acl)
        async with lock.hold(cancel_when_lost=True):
            yield
