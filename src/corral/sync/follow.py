"""The blocking twins of :mod:`corral.client.follow`.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.follow import Follower as AsyncFollower
from corral.sync.lifetimes import Startable

if TYPE_CHECKING:
    from typing import Self

    from corral.client.subtree import Change


__all__ = [
    "Follower",
]


class Follower(Startable, of=AsyncFollower):
    """Every change of a subtree, even after lost connections and sessions. An iterator of :class:`Change`.

        with zk.follow("/services") as changes:
            for change in changes:
                print(change.kind, change.path, change.znode)

    The first changes are a PUT for each existing znode. A slow reader gets only the newest state of each znode.

    After a lost connection, a RESYNCHRONISED comes before the changes that were found: intermediate states may be
    missing, but the newest state of each znode is delivered.

    ``for change in zk.follow(path)`` works, too; it then follows the subtree as long as the client lives.

    The iteration ends when the follower or the client is closed. It raises the error that makes it impossible to
    continue, for example NoAuthError.
    """

    _original: AsyncFollower

    @property
    def path(self) -> str:
        """The top of the subtree."""
        return self._original.path

    def start(self) -> Self:
        """Read the subtree and begin to follow it. ``with`` calls this."""
        self._portal.call(self._original.start)
        return self

    def close(self) -> None:
        """Stop following the subtree."""
        self._portal.leave(self._original.close)

    def __iter__(self) -> Self:
        self._original.__aiter__()
        return self

    def __next__(self) -> Change:
        with self._turn:
            return self._portal.next(self._original.__anext__)
