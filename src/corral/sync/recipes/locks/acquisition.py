"""The blocking twins of :mod:`corral.recipes.locks.acquisition`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.locks.acquisition import Contender as AsyncContender
from corral.sync.client import Client
from corral.sync.recipes.ownership import Held
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from types import TracebackType


__all__ = [
    "Contender",
]


class Contender(Twin[AsyncContender], of=AsyncContender):
    """Wants to own something. The base class of locks and semaphores."""

    @property
    def client(self) -> Client:
        return Client._of(self._portal, self._original.client)

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def identifier(self) -> str:
        """The name that other clients see in the queue."""
        return self._original.identifier

    @property
    def is_held(self) -> bool:
        """Whether the last ownership that was acquired through this object still exists."""
        return self._original.is_held

    def acquire(self, *, timeout: float | None = None) -> Held:
        """Wait for the ownership.

        The wait continues after lost connections and lost sessions, without limit unless there is a ``timeout`` in
        seconds. A cancelled or timed out call leaves nothing behind: its claim is removed in the background, as soon as
        there is a connection.

        Raises:
            TimeoutError: the ``timeout`` is over.
            RuntimeError: this object already holds it, or waits for it.
            ClientClosedError: the client has been closed, or was never started.
            KeeperError: the service refuses the claim, for example with NoAuthError.
        """
        return Held._of(self._portal, self._portal.acquire(self._original.acquire, timeout=timeout))

    def try_acquire(self) -> Held | None:
        """Acquire it without waiting for another client; None if another client has it or was first. Raises as
        :meth:`acquire`.

        Without a connection this waits for one.
        """
        return (
            Held._of(self._portal, found)
            if (found := self._portal.acquire(self._original.try_acquire)) is not None
            else None
        )

    def hold(self, *, timeout: float | None = None, cancel_when_lost: bool = False) -> AbstractContextManager[Held]:
        """Acquire it for a ``with`` block.

        With ``cancel_when_lost`` the block is cancelled when the ownership is lost. Otherwise the block continues, and
        can check ``held.is_held`` or wait for ``held.lost()``. In both cases the block then raises OwnershipLostError.
        """
        return self._portal.context(
            lambda: self._original.hold(timeout=timeout, cancel_when_lost=cancel_when_lost),
            lambda each: Held._of(self._portal, each),
        )

    def __enter__(self) -> Held:
        return Held._of(self._portal, self._portal.enter(self._original))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        return self._portal.end_block(self._original.__aexit__, kind, error, trace)
