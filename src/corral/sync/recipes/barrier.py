"""The blocking twins of :mod:`corral.recipes.barrier`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.recipes.barrier import Barrier as AsyncBarrier
from corral.recipes.barrier import DoubleBarrier as AsyncDoubleBarrier
from corral.sync.client import Client
from corral.sync.twin import Twin

if TYPE_CHECKING:
    from types import TracebackType
    from typing import Self


__all__ = [
    "Barrier",
    "DoubleBarrier",
]


class Barrier(Twin[AsyncBarrier], of=AsyncBarrier):
    """Processes wait at it until it is removed."""

    def __init__(self, zk: Client, path: str) -> None:
        """Prepare it; nothing is sent."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncBarrier, zk._original, path))

    @property
    def path(self) -> str:
        return self._original.path

    def create(self) -> None:
        """Create the barrier if it does not exist. It remains when the client ends."""
        self._portal.call(self._original.create)

    def remove(self) -> bool:
        """Remove the barrier, so that all waiting processes continue. Returns whether it existed; after a lost reply,
        whether it may have existed.
        """
        return self._portal.call(self._original.remove)

    def wait(self, timeout: float | None = None) -> bool:
        """Return True when the barrier does not exist or has been removed, even if there is a new one by then. Returns
        False after ``timeout`` seconds; with 0, it looks once.

        Continues after lost connections and sessions. A cancelled call leaves nothing behind.
        """
        return self._portal.call(self._original.wait, timeout)


class DoubleBarrier(Twin[AsyncDoubleBarrier], of=AsyncDoubleBarrier):
    """Members begin together when enough have entered, and end together when all have left::

        with corral.sync.recipes.DoubleBarrier(zk, "/barrier", 3):
            ...  # the others are here as well

    The barrier opens when at least ``count`` members are in it. Members that enter later wait for the next round,
    which begins when all have left. An object takes part in one round at a time, and in any number of rounds.
    """

    def __init__(self, zk: Client, path: str, count: int, *, name: str = "") -> None:
        """Prepare it; nothing is sent. ``name`` is the data of the member's znode, for people to read."""
        portal = zk._portal
        self._stand_for(portal, portal.run(AsyncDoubleBarrier, zk._original, path, count, name=name))

    @property
    def path(self) -> str:
        return self._original.path

    @property
    def count(self) -> int:
        return self._original.count

    def __enter__(self) -> Self:
        self._portal.enter(self._original)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._portal.end_block(self._original.__aexit__, kind, error, trace)

    def enter(self) -> None:
        """Enter, and wait until enough members have entered.

        If this is cancelled or fails, the member leaves again. If the barrier has opened just then, the others have
        begun.

        Continues after lost connections. Raises SessionExpired if the session ends meanwhile.
        """
        self._portal.call(self._original.enter)

    def leave(self) -> None:
        """Leave, and wait until all members of the round have left or lost their sessions.

        Continues after lost connections and sessions. If this is cancelled, the member has left, and does not wait for
        the others.
        """
        self._portal.call(self._original.leave)
