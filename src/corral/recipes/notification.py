"""Notification: one znode whose newest message reaches all listeners."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from corral.client import DEFAULT_ACL
from corral.client.errors import ClientClosedError, NodeExistsError, NoNodeError
from corral.client.lifetimes import Startable
from corral.client.wakeup import Wakeup
from corral.recipes.retry import retry

if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Self

    from corral.client import Acl, Client, Stat, Znode


class Notice(NamedTuple):
    """A notification."""

    data: bytes
    zxid: int
    """The transaction of the notification."""
    missed: int
    """The number of notifications since the last one that this listener got; -1 if it is not known, because the znode
    was deleted meanwhile."""


async def notify(zk: Client, path: str, data: bytes = b"", *, acl: Sequence[Acl] = DEFAULT_ACL) -> None:
    """Send ``data`` to all listeners of ``path``. It replaces the last message. ``acl`` is used when the znode is
    created.

    Continues after lost connections and sessions; the message may then arrive twice. If the call is cancelled, the
    message may or may not arrive.
    """

    async def attempt() -> None:
        while True:
            try:
                await zk.set(path, data)
            except NoNodeError:
                try:
                    await zk.create(path, data, acl=acl, parents=True)
                except NodeExistsError:
                    continue
            return

    await retry(zk, attempt)


class Listener(Startable):
    """Receives notifications, even after lost connections and sessions::

        async with Listener(zk, "/bells/reload") as listener:
            async for notice in listener:
                ...

    It begins with the first notification after its start. A listener that is slow or was away gets the newest one, and
    the number of those it has missed. Use a :class:`~corral.recipes.pubsub.Topic` to get all messages.
    """

    def __init__(self, zk: Client, path: str) -> None:
        self._zk = zk
        self.path = path
        self._changed = Wakeup()
        self._watch = zk.watch(path, callback=self._changed.fire)
        self._last: Stat | None = None
        """The stat of the last notification, or of the one before the start."""
        self._is_started = False
        self._is_closed = False

    def __repr__(self) -> str:
        return f"<Listener {self.path}>"

    async def start(self) -> Self:
        """Begin to listen. ``async with`` calls this. Raises NoAuthError."""
        self._is_started = True
        await retry(self._zk, self._watch.start)
        self._zk.on_state(self._changed.fire)
        try:
            znode = await self._read()
        except BaseException:
            await self.close()
            raise
        self._last = znode.stat if znode is not None else None
        return self

    async def close(self) -> None:
        """Stop listening. The iteration ends."""
        self._is_closed = True
        self._zk.off_state(self._changed.fire)
        self._changed.fire()
        await self._watch.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Notice:
        if not self._is_started:
            await self.start()
        while not self._is_closed:
            changed = self._changed.next
            try:
                znode = await self._read()
            except ClientClosedError:
                break
            if znode is not None and (self._last is None or znode.stat.mzxid != self._last.mzxid):
                notice = Notice(znode.data, znode.stat.mzxid, self._missed(znode.stat))
                self._last = znode.stat
                return notice
            await changed.wait()
        raise StopAsyncIteration

    async def _read(self) -> Znode | None:
        try:
            return await retry(self._zk, lambda: self._zk.get(self.path))
        except NoNodeError:
            return None

    def _missed(self, stat: Stat) -> int:
        if self._last is None:
            return stat.version
        return stat.version - self._last.version - 1 if stat.czxid == self._last.czxid else -1
