"""Watches that stay set: their events come as an async iterator, or go to a callback."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from corral.client.kazoo_hints import with_kazoo_hints
from corral.client.lifetimes import Startable
from corral.client.states import State
from corral.client.streams import Stream
from corral.client.watches import EventKind, Lasting, WatchEvent

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self

    from corral.client.client import Client

QUEUED_MAX: Final = 65_536
"""Events that wait for a slow reader. If there are more, all are dropped, and the reader gets one MISSED instead."""


@with_kazoo_hints
class Watch(Startable):
    """Every event of a znode or a subtree, from start to close.

        async with zk.watch("/services", recursive=True) as events:
            async for event in events:
                ...

    ``async for event in zk.watch(path)`` works, too; the watch then lasts as long as the client.

    Events that happen while the connection is lost are not delivered. One event of the kind
    :attr:`~corral.client.EventKind.MISSED` stands for them. :meth:`Client.follow` and :meth:`Client.cache` read again
    what has changed: use them if you need every state rather than every event.
    """

    def __init__(
        self, client: Client, path: str, table: Lasting, callback: Callable[[WatchEvent], object] | None
    ) -> None:
        self._requests = client._requests
        self._requests.encode.key(path)
        self.path = path
        self._table = table
        self._callback = callback
        self._events: Stream[WatchEvent] = Stream()
        self._start_lock = asyncio.Lock()
        self._is_set = False
        self._is_closed = False

    def __repr__(self) -> str:
        state = "closed" if self._is_closed else "set" if self._is_set else "not set yet"
        return f"<Watch {self._table.name.lower()} {self.path}, {state}, {len(self._events)} events waiting>"

    async def start(self) -> Self:
        """Set the watch. From then on no event is missed as long as the connection lasts.

        Raises ConnectionLoss or SessionExpired if there is no connection in time. If the call fails or is cancelled,
        the watch is not set and can be started again.
        """
        async with self._start_lock:
            if self._is_closed:
                raise RuntimeError("the watch is closed; make another one")
            if self._is_set:
                return self
            try:
                await self._requests.add_watch(self.path, self._table, self._take)
            except BaseException:
                self._requests.remove_watch(self.path, self._table, self._take)
                raise
            if self._is_closed:
                raise RuntimeError("the watch was closed while it was set")
            self._is_set = True
            self._requests.keeper.feed.add(self._follow_state)
        return self

    async def close(self) -> None:
        """End the watch, also on the server unless other watches of this client need it there."""
        if self._is_closed:
            return
        self._end()
        removal = self._requests.remove_watch(self.path, self._table, self._take)
        if removal is not None:
            # Errors are ignored: the server may then send events that no callback gets.
            await asyncio.wait([removal])

    def _end(self) -> None:
        self._is_closed = True
        self._events.end()
        self._requests.keeper.feed.remove(self._follow_state)

    def __aiter__(self) -> Self:
        if self._callback is not None:
            raise RuntimeError("the events of this watch go to its callback")
        return self

    async def __anext__(self) -> WatchEvent:
        if not self._is_set and not self._is_closed:
            await self.start()
        return await anext(self._events)

    def _take(self, event: WatchEvent) -> object:
        if event.kind is EventKind.PERSISTENT_WATCH_REMOVED:
            self._end()
        if self._callback is not None:
            return self._callback(event)
        if len(self._events) >= QUEUED_MAX:
            self._events.clear()
            event = WatchEvent(EventKind.MISSED, self.path)
        self._events.put(event)
        return None

    def _follow_state(self, state: State) -> None:
        if state is State.CLOSED:
            self._events.end()
