"""A client's transport: its end, and when it is read.

What is received goes to :meth:`Channel.serve`, which keeps what has to wait. Reading is paused meanwhile, so that a
client cannot fill the memory.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, cast

from corral.system.native import Shared
from corral.system.net.resetting import reset
from corral.zookeeper.server.network.client_sockets import descriptor_of

if TYPE_CHECKING:
    from corral.zookeeper.server.context import ConnectionContext
    from corral.zookeeper.server.sessions import Session

WRITE_HIGH_WATER_BYTES: Final = 1 << 20
"""With more than this unsent the connection is not read from."""
_CHUNKS_MAX: Final = 256
"""Pieces of an incomplete frame are joined at this number, because each has a fixed cost in memory."""
_BYTES_PER_CHUNK: Final = 4096
"""A longer frame may have more pieces, so that the time for joining them grows only with its length."""

_MAPPED: Final = "::ffff:"
"""Prefix of IPv4 addresses on a socket for both families; ACLs and figures use the address without it."""


class Channel(asyncio.Protocol):
    """The part of a connection that deals with its transport."""

    __slots__ = (
        "_chunks",
        "_chunks_size",
        "_continue_is_due",
        "_is_read_beside",
        "_needed",
        "_read_paused",
        "_socket",
        "_stopping",
        "_write_paused",
        "closed",
        "context",
        "is_held",
        "is_superseded",
        "out",
        "peer",
        "session",
        "transport",
    )

    def __init__(self, context: ConnectionContext) -> None:
        self.context: Shared[ConnectionContext] = context
        self.transport: Shared[asyncio.Transport | None] = None
        self.peer: tuple[str, int] = ("", 0)
        self.session: Shared[Session | None] = None
        self.out: Shared[list[bytes]] = []
        """What is to be sent next."""
        self.closed: Shared[bool] = False
        self._chunks: Shared[list[bytes]] = []
        self._chunks_size = 0
        self._needed = 4
        self._read_paused: Shared[bool] = False
        self._write_paused: Shared[bool] = False
        self._continue_is_due = False
        self._stopping = False
        self.is_superseded = False
        """Whether the session has a newer connection. Only the present leader would refuse this one's writes."""
        self.is_held = False
        """Whether nothing is read or sent, because this member has no contact with a quorum."""
        self._socket: int | None = None
        """The number of the socket if the compiled module may read it instead of the transport."""
        self._is_read_beside = False
        """Whether it does."""

    @property
    def reading_paused(self) -> bool:
        """Whether reading from the client is paused."""
        return self._read_paused

    @property
    def is_held_back(self) -> bool:
        """Whether reading is paused for a reason of the server, not because the client does not read its replies."""
        return self._read_paused and not self._write_paused

    # To be defined by the connection

    def serve(self, data: bytes) -> None:
        """Serve what was received; keep the rest."""
        raise NotImplementedError

    def go_on(self) -> None:
        """Continue with what was kept, and read on, if nothing prevents that."""
        raise NotImplementedError

    def _closes_slowly(self) -> None:
        """The connection is closed, but the client has not read everything yet."""
        raise NotImplementedError

    # The transport's calls

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self.transport = transport = cast("asyncio.Transport", transport)
        peer = transport.get_extra_info("peername")
        self.peer = (peer[0].removeprefix(_MAPPED) if "." in peer[0] else peer[0], peer[1]) if peer else ("", 0)
        transport.set_write_buffer_limits(high=WRITE_HIGH_WATER_BYTES)
        if self.context.client_sockets is not None:
            self._socket = descriptor_of(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.closed = True
        self._stop_reading_beside()
        self.out.clear()
        self._chunks.clear()

    def pause_writing(self) -> None:
        self._write_paused = True
        self._pause_reading()

    def resume_writing(self) -> None:
        self._write_paused = False
        self._continue_soon()

    def data_received(self, data: bytes) -> None:
        if self._chunks or self._read_paused:
            self._chunks.append(data)
            self._chunks_size += len(data)
            if self._chunks_size < self._needed or self._read_paused:
                if len(self._chunks) > max(_CHUNKS_MAX, self._chunks_size // _BYTES_PER_CHUNK):
                    self._chunks = [b"".join(self._chunks)]
                return
            data = b"".join(self._chunks)
            self._chunks.clear()
        self.serve(data)

    def close(self) -> None:
        """Close once everything queued has been sent."""
        if self.closed or self.transport is None:
            return
        if self.is_held:
            self.abort()
            return
        self.closed = True
        self._stop_reading_beside()
        if self.out:
            self.transport.write(b"".join(self.out))
            self.out.clear()
        self.transport.close()
        if self.transport is not None and self.transport.get_write_buffer_size():
            self._closes_slowly()

    def abort(self) -> None:
        """Close at once and drop what is queued."""
        self.closed = True
        self._stop_reading_beside()
        if self.transport is not None:
            self.transport.abort()

    def reset(self) -> None:
        """Refuse a connection that was just made: the client sees it reset."""
        self.closed = True
        if self.transport is not None:
            reset(self.transport)

    def stop_reading(self) -> None:
        """Serve no further requests of this client."""
        self._stopping = True
        self._pause_reading()

    def hold(self) -> None:
        """Read and send nothing for now. Requests wait in the socket, so they take no memory here."""
        self.is_held = True
        self._pause_reading()

    def move_to(self, context: ConnectionContext) -> None:
        """Give a held connection to another server of the same tree."""
        self.context = context
        self._stopping = False

    # Reading

    def _pause_reading(self) -> None:
        if not self._read_paused and self.transport is not None and not self.transport.is_closing():
            self._read_paused = True
            if self._is_read_beside:
                self._stop_reading_beside()
            else:
                self.transport.pause_reading()

    def _resume_reading(self, transport: asyncio.Transport) -> None:
        self._read_paused = False
        sockets = self.context.client_sockets
        if self._socket is not None and self.session is not None and sockets is not None:
            sockets.add(self._socket, self)
            self._is_read_beside = True
        else:
            transport.resume_reading()

    def _stop_reading_beside(self) -> None:
        if self._is_read_beside:
            self._is_read_beside = False
            assert self._socket is not None
            assert self.context.client_sockets is not None
            self.context.client_sockets.discard(self._socket)

    def leave_socket(self) -> None:
        """Let the transport read the socket again: the client has gone."""
        self._stop_reading_beside()
        self._socket = None
        if self.transport is not None:
            self.transport.resume_reading()

    def failed(self, error: BaseException) -> None:
        """Serving this client has raised an unexpected error: do what event loops do."""
        context = {"message": "unhandled error", "exception": error, "transport": self.transport, "protocol": self}
        asyncio.get_running_loop().call_exception_handler(context)
        self.abort()

    def _keep(self, data: bytes) -> None:
        """Keep what cannot be served yet."""
        self._chunks.insert(0, data)
        self._chunks_size = sum(map(len, self._chunks))

    def _continue_soon(self) -> None:
        if not self._continue_is_due and not self.closed:
            self._continue_is_due = True
            self.context.soon(self.go_on)

    def _read_on(self, transport: asyncio.Transport) -> None:
        """Read again, and serve what was kept."""
        if self._read_paused:
            self._resume_reading(transport)
        if self._chunks:
            data = b"".join(self._chunks)
            self._chunks.clear()
            self.serve(data)
