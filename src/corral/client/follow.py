"""The newest state of each znode of a subtree, as an async iterator."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.errors import ClientClosedError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.lifetimes import Startable
from corral.client.streams import Stream
from corral.client.subtree import Change, ChangeKind, SubtreeReader

if TYPE_CHECKING:
    from typing import Self

    from corral.client.client import Client


@with_kazoo_hints
class Follower(Startable):
    """Every change of a subtree, even after lost connections and sessions. An async iterator of :class:`Change`.

        async with zk.follow("/services") as changes:
            async for change in changes:
                print(change.kind, change.path, change.znode)

    The first changes are a PUT for each existing znode. A slow reader gets only the newest state of each znode.

    After a lost connection, a RESYNCHRONISED comes before the changes that were found: intermediate states may be
    missing, but the newest state of each znode is delivered.

    ``async for change in zk.follow(path)`` works, too; it then follows the subtree as long as the client lives.

    The iteration ends when the follower or the client is closed. It raises the error that makes it impossible to
    continue, for example NoAuthError.
    """

    def __init__(self, client: Client, path: str) -> None:
        self._changes: Stream[Change] = Stream(_key, _merged)
        self._reader = SubtreeReader(client, path, self._changes.put, self._end)

    def __repr__(self) -> str:
        return f"<Follower {self.path}, {len(self._changes)} changes waiting>"

    @property
    def path(self) -> str:
        """The top of the subtree."""
        return self._reader.path

    async def start(self) -> Self:
        """Read the subtree and begin to follow it. ``async with`` calls this."""
        await self._reader.start()
        return self

    async def close(self) -> None:
        """Stop following the subtree."""
        await self._reader.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        if not self._reader.has_begun:
            await self.start()
        return await anext(self._changes)

    def _end(self) -> None:
        failure = self._reader.failure
        self._changes.end(failure if not isinstance(failure, ClientClosedError) else None)


def _key(change: Change) -> str | None:
    # RESYNCHRONISED is not about one znode, so it has a place of its own.
    return change.path if change.kind is not ChangeKind.RESYNCHRONISED else None


def _merged(waiting: Change, new: Change) -> Change:
    if waiting.kind is ChangeKind.PUT and new.kind is ChangeKind.UPDATE:
        # The reader does not know the znode yet.
        return new._replace(kind=ChangeKind.PUT)
    return new
