"""The states of a client, and its sessions."""

from __future__ import annotations

import asyncio
from collections import deque
from enum import Enum
from typing import TYPE_CHECKING, Final

from corral.client.errors import ClientClosedError
from corral.client.loops import LoopEvent
from corral.client.streams import Publisher, Stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

_MASK_64: Final = (1 << 64) - 1
_IN_KAZOO: Final = {
    "CONNECTING": ("CONNECTING", "LOST"),
    "CONNECTED": ("CONNECTED",),
    "CONNECTED_READ_ONLY": ("CONNECTED", "CONNECTED_RO"),
    "SUSPENDED": ("SUSPENDED", "CONNECTING"),
    "LOST": ("LOST", "EXPIRED_SESSION"),
    "CLOSED": ("LOST", "CLOSED"),
}
"""The values of kazoo's KazooState and KeeperState in each state."""


class State(Enum):
    """A client goes from CONNECTING to CONNECTED, and ends with CLOSED.

    After a lost connection it is SUSPENDED, and then CONNECTED again in the same session; or LOST, and then CONNECTED
    in a new session.
    """

    CONNECTING = "connecting"
    """There has been no session yet."""
    CONNECTED = "connected"
    CONNECTED_READ_ONLY = "connected read-only"
    """The server has lost its ensemble. It answers only reads, from data that may be old."""
    SUSPENDED = "suspended"
    """There is no connection. The session may still exist; whatever it owns can be lost at any moment."""
    LOST = "lost"
    """The session has ended. Its ephemeral znodes and one-shot watches are gone. A new session begins by itself."""
    CLOSED = "closed"

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection, so that at least reads are answered."""
        return self in (State.CONNECTED, State.CONNECTED_READ_ONLY)

    def __eq__(self, other: object) -> bool:
        """A state also equals the strings that kazoo has for it, such as ``KazooState.LOST``."""
        return other in _IN_KAZOO[self.name] if isinstance(other, str) else self is other or NotImplemented

    def __hash__(self) -> int:
        return hash(self.name)


class Session:
    """One session, from its first connection to its end. After a lost session the client begins another one."""

    __slots__ = ("_ended", "id", "password", "read_only", "timeout")

    def __init__(self, session_id: int, password: bytes, timeout: float, *, read_only: bool) -> None:
        self.id = session_id
        """A signed number, as in ``Stat.ephemeral_owner``."""
        self.password = password
        self.timeout = timeout
        """In seconds, as the server has decided."""
        self.read_only = read_only
        """Whether only servers without an ensemble have known this session."""
        self._ended = LoopEvent()

    def __repr__(self) -> str:
        return f"<Session {self} timeout={self.timeout:g}s {'ended' if self.has_ended else 'alive'}>"

    def __str__(self) -> str:
        return hex(self.id & _MASK_64)

    @property
    def has_ended(self) -> bool:
        """Whether the session has expired or been closed."""
        return self._ended.is_set()

    async def ended(self) -> None:
        """Wait until the session has expired or been closed."""
        await self._ended.wait()

    def end(self) -> None:
        """Mark the session as ended."""
        self._ended.set()


class StateFeed:
    """The current state of a client. Delivers every change, however short the state lasts."""

    def __init__(self) -> None:
        self.state = State.CONNECTING
        self._waiting: dict[State, set[asyncio.Future[State]]] = {}
        self._changes: Publisher[State] = Publisher()
        self._undelivered: deque[State] = deque()

    @property
    def callbacks(self) -> list[Callable[[State], object]]:
        """The callbacks that were added."""
        return list(self._changes.callbacks)

    def add(self, callback: Callable[[State], object]) -> None:
        """Call ``callback`` with each new state."""
        self._changes.add(callback)

    def remove(self, callback: Callable[[State], object]) -> None:
        """Stop calling ``callback``."""
        self._changes.remove(callback)

    def change(self, state: State) -> None:
        """Enter ``state``. Does nothing if it is the current one."""
        if state is self.state:
            return
        self.state = state
        self._undelivered.append(state)
        if len(self._undelivered) > 1:
            # A callback has caused this change. The others must get the earlier state first.
            return
        while self._undelivered:
            try:
                self._deliver(self._undelivered[0])
            finally:
                self._undelivered.popleft()

    def _deliver(self, state: State) -> None:
        self._changes.publish(state)
        woken = self._waiting.pop(state, set())
        if state is State.CLOSED:
            # No other state will follow, so all waits end.
            self._changes.end()
            woken = woken.union(*self._waiting.values())
            self._waiting.clear()
        for future in woken:
            if not future.done():
                future.set_result(state)

    async def reached(self, *states: State) -> State:
        """Wait for the first of ``states``, and return it; CLOSED if the client is closed before."""
        if self.state in states or self.state is State.CLOSED:
            return self.state
        future: asyncio.Future[State] = asyncio.get_running_loop().create_future()
        for state in states:
            self._waiting.setdefault(state, set()).add(future)
        try:
            return await future
        finally:
            for state in states:
                self._waiting.get(state, set()).discard(future)

    async def wait_for(self, *states: State) -> None:
        """Wait for the first of ``states``. Raises ClientClosedError if the client is closed before."""
        if await self.reached(*states) is State.CLOSED:
            raise ClientClosedError("the client is closed")

    def changes(self) -> AsyncIterator[State]:
        """The current state and each later one. Ends after CLOSED."""
        changes: Stream[State] = self._changes.stream()
        changes.put(self.state)
        return changes
