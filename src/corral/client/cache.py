"""A subtree that is kept in memory, as new as the connection allows."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.errors import ClientClosedError
from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.lifetimes import Startable
from corral.client.streams import Publisher
from corral.client.subtree import Change, ChangeKind, SubtreeReader

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from typing import Self

    from corral.client.client import Client
    from corral.client.results import Znode


@with_kazoo_hints
class Cache(Startable):
    """The znodes of a subtree by their paths. Reading needs no request.

        async with zk.cache("/services") as cache:
            for name in cache.children("/services"):
                print(cache["/services/" + name].data)

    At the beginning of the block the cache has the whole subtree. It then follows every change, in order, with a delay
    of one event and one read. Without a connection it keeps what it has, and :attr:`is_current` is false; after the
    reconnection it reads again what has changed. :meth:`sync` waits until everything written before is in the cache.
    """

    def __init__(self, client: Client, path: str) -> None:
        self._client = client
        self._znodes: dict[str, Znode] = {}
        self._changes: Publisher[Change] = Publisher(self)
        self._reader = SubtreeReader(client, path, self._take, self._end)

    def __repr__(self) -> str:
        state = "current" if self.is_current else "not current"
        return f"<Cache {self.path}, {len(self._znodes)} znodes, {state}>"

    # Life

    @property
    def path(self) -> str:
        """The top of the subtree."""
        return self._reader.path

    async def start(self) -> Self:
        """Read the subtree, which need not exist. ``async with`` calls this. Raises what the reads raise."""
        await self._reader.start()
        return self

    async def close(self) -> None:
        """Stop following the subtree. The cache can still be read."""
        await self._reader.close()

    @property
    def is_current(self) -> bool:
        """Whether there is a connection and all reported changes are in the cache. See :meth:`sync` for others."""
        return self._reader.is_up_to_date

    async def sync(self, *, verify: bool = True) -> None:
        """Wait until everything that any client has written before this call is in the cache.

        Servers send no event for a change of an ACL, nor for a znode that this client may not read at that moment. So
        this compares the stat of every znode, which takes one request for each. ``verify=False`` leaves that out, for
        a subtree that this client may always read.
        """
        await self._client.sync(self.path)
        await (self._reader.verify() if verify else self._reader.up_to_date())

    def check_start(self) -> None:
        """Raise RuntimeError if it was never started: it would seem to be empty."""
        if not self._reader.has_begun:
            raise RuntimeError(f"the cache of {self.path} was not started: use it in a block, or call start()")

    # Reading

    def get(self, path: str) -> Znode | None:
        """The znode; None if it does not exist."""
        znode = self._znodes.get(path)
        if znode is None:
            self.check_start()
        return znode

    def __getitem__(self, path: str) -> Znode:
        self.check_start()
        return self._znodes[path]

    def __contains__(self, path: object) -> bool:
        self.check_start()
        return path in self._znodes

    def __len__(self) -> int:
        self.check_start()
        return len(self._znodes)

    def __iter__(self) -> Iterator[str]:
        """The paths, in no particular order."""
        self.check_start()
        return iter(self._znodes)

    def children(self, path: str) -> list[str]:
        """The names of a znode's children, sorted. Empty if the znode does not exist."""
        self.check_start()
        return sorted(self._reader.children(path))

    def snapshot(self) -> dict[str, Znode]:
        """A copy of all znodes, by path."""
        self.check_start()
        return dict(self._znodes)

    # Changes

    def on_change(self, callback: Callable[[Change], object]) -> None:
        """Call ``callback`` with each change from now on, after the cache has taken it in."""
        self._changes.add(callback)

    def off_change(self, callback: Callable[[Change], object]) -> None:
        """Stop calling ``callback``."""
        self._changes.remove(callback)

    def changes(self) -> AsyncIterator[Change]:
        """Each change from now on. Ends when the cache or the client is closed."""
        return self._changes.stream()

    def _take(self, change: Change) -> None:
        if change.kind is not ChangeKind.RESYNCHRONISED:
            previous = self._znodes.get(change.path)
            if change.znode is None:
                del self._znodes[change.path]
            else:
                self._znodes[change.path] = change.znode
            change = change._replace(previous=previous)
        self._changes.publish(change)

    def _end(self) -> None:
        failure = self._reader.failure
        self._changes.end(failure if not isinstance(failure, ClientClosedError) else None)
