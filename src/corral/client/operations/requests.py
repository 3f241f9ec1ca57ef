"""Sends requests for the client, its watches and its transactions."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, TypeVar

from corral.client.errors import RequestTooLargeError
from corral.client.loops import check_loop
from corral.client.operations.encoding import INT, Encoder, with_length
from corral.client.operations.linearizable import Barrier, LinearizableRead
from corral.client.results import decode_nothing
from corral.client.session.calls import Call
from corral.client.watches import Lasting, OneShot
from corral.jute.keeper import (
    KeeperFeature,
)
from corral.jute.ops import OpCode, WatcherType

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.client.session.connection import Connection
    from corral.client.session.keeper import SessionKeeper
    from corral.client.watches import WatchEvent

_T = TypeVar("_T")

_HEADER_BYTES: Final = 8


class Requests:
    """Every request of a client passes through here."""

    def __init__(self, keeper: SessionKeeper) -> None:
        self.keeper = keeper
        self.encode = Encoder(keeper.settings.chroot, keeper.settings.default_acl, keeper.credentials)
        self.loop: asyncio.AbstractEventLoop | None = None
        """The event loop of the client; None before it is started."""
        self.keeper_features: tuple[Connection | None, KeeperFeature] = None, KeeperFeature.NONE
        """A connection, and the extensions of ClickHouse Keeper that were offered on it."""
        self._newest_barrier: tuple[Barrier, Connection, int] | None = None
        """The barrier, the connection that carries it, and how many writes that had made by then."""

    def submit(
        self,
        code: int,
        body: bytes,
        decode: Callable[[bytes, int, int], _T],
        path: str,
        *,
        repeatable: bool,
        answered: Callable[[int], None] | None = None,
        kind: type[Call] = Call,
        linearizable: bool = False,
    ) -> asyncio.Future[_T]:
        """Send a request.

        Args:
            code: the operation code.
            body: the encoded request.
            decode: makes the result from a frame and the bounds of the reply's body.
            path: what error messages name.
            repeatable: whether the request only reads, so that it may be sent again on the next connection.
            answered: called with the error code of the reply (0: none), even if the future was cancelled by then.
            kind: for requests whose errors mean something else.
            linearizable: send the read behind a barrier; see :mod:`corral.client.operations.linearizable`.
        """
        limit = self.keeper.settings.max_request_bytes
        if len(body) + _HEADER_BYTES > limit:
            raise RequestTooLargeError(
                f"{path}: a request of {len(body) + _HEADER_BYTES} bytes; servers accept {limit}; "
                "if their jute.maxbuffer is larger, set max_request_bytes to the same number"
            )
        future: asyncio.Future[_T] = self.future()
        call = kind(code, body, decode, future, path, repeatable=repeatable, answered=answered)
        if linearizable:
            self._send_behind_barrier(call)
        else:
            self.send(call)
        return future

    def future(self) -> asyncio.Future[Any]:
        """The future that receives the result of a request."""
        return self.check_loop().create_future()

    def check_loop(self) -> asyncio.AbstractEventLoop:
        """The running event loop. Raises RuntimeError if the client was started in another one."""
        return check_loop(self.loop if not self.keeper.is_closed else None)

    def send(self, call: Call) -> None:
        """Send a request, or keep it until there is a connection."""
        self.keeper.submit(call)

    # Linearizable reads

    def _send_behind_barrier(self, read: Call) -> None:
        # A request from another thread may be written at once, so no other read can share its barrier.
        is_shared = asyncio.isfuture(read.future)
        barrier = self._unwritten_barrier() if is_shared else None
        if barrier is None:
            barrier = Barrier(self.future())
            self.send(barrier)
            connection = self.keeper.connection
            if is_shared and connection is not None:
                self._newest_barrier = (barrier, connection, connection.sends)
        self.send(LinearizableRead(read, barrier, self._send_again))

    def _unwritten_barrier(self) -> Barrier | None:
        """The newest barrier, if it has not been written yet: it then comes after all calls made until now."""
        if self._newest_barrier is None:
            return None
        barrier, connection, sends = self._newest_barrier
        return barrier if self.keeper.connection is connection and connection.sends == sends else None

    def _send_again(self, read: LinearizableRead) -> None:
        """Retry a read behind a new barrier: the old one came too late, or failed after too many lost connections."""
        read.barrier = Barrier(asyncio.get_running_loop().create_future())
        self.keeper.submit(read.barrier)
        self.keeper.submit(read)

    # Watches

    def read_and_watch(
        self,
        table: OneShot,
        watch: Callable[[WatchEvent], object],
        code: int,
        key: bytes,
        decode: Callable[[bytes, int, int], _T],
        path: str,
        *,
        linearizable: bool = False,
    ) -> asyncio.Future[_T]:
        """Read, and call ``watch`` once with the next event."""

        def answered(error: int) -> None:
            # If the caller has cancelled the read, its watch is not set.
            if not error and not future.cancelled():
                self.keeper.watches.add_one_shot(table, key.decode(), watch)

        future = self.submit(
            code,
            with_length(key) + b"\1",
            decode,
            path,
            repeatable=True,
            answered=answered,
            linearizable=linearizable,
        )
        return future

    def add_watch(self, path: str, table: Lasting, callback: Callable[[WatchEvent], object]) -> asyncio.Future[None]:
        """Call ``callback`` with every event from now on. If this fails or is cancelled, no watch is left."""
        key = self.encode.key(path)

        def over(future: asyncio.Future[None]) -> None:
            if future.cancelled() or future.exception() is not None:
                self.remove_watch(path, table, callback)

        future = self.submit(
            OpCode.ADD_WATCH, with_length(key) + INT.pack(table), decode_nothing, path, repeatable=True
        )
        # Registered before the reply, so that the end of another watch on the path does not end this one on the server.
        self.keeper.watches.add_lasting(table, key.decode(), callback)
        future.add_done_callback(over)
        return future

    def remove_watch(
        self, path: str, table: Lasting, callback: Callable[[WatchEvent], object]
    ) -> asyncio.Future[None] | None:
        """End what :meth:`add_watch` began.

        Returns the server's answer; None if the server is not asked, because other callbacks need its watch, or because
        there is no connection.
        """
        is_last = self.keeper.watches.remove_lasting(table, self.encode.key(path).decode(), callback)
        if not is_last or not self.keeper.feed.state.is_connected:
            return None
        kind = WatcherType.PERSISTENT_RECURSIVE if table is Lasting.RECURSIVE else WatcherType.PERSISTENT
        body = self.encode.path(path) + INT.pack(kind)
        removal = self.submit(OpCode.REMOVE_WATCHES, body, decode_nothing, path, repeatable=True)
        # An error, as from a server without this kind of watch, does no harm: the client ignores further events.
        removal.add_done_callback(lambda future: future.cancelled() or future.exception())
        return removal
