"""The preamble of a connection to a controller listener, where several protocols share one port.

The client sends :data:`MAGIC` and a HELLO that names a channel. SASL tokens follow if it names a mechanism. The server
ends the preamble with ACCEPTED, UNAVAILABLE or REFUSED. After ACCEPTED the connection carries the channel's protocol,
in which the client speaks first. Each frame is a kind (1 byte), a length (4 bytes) and a payload.
"""

from __future__ import annotations

import asyncio
import enum
import json
import struct
from typing import Final, NamedTuple, Protocol, cast

MAGIC: Final = b"\xc0RL\x01"
"""As a length it is negative, so it begins no request of ZooKeeper or Kafka."""
FRAME_HEAD: Final = struct.Struct(">BI")
_PAYLOAD_MAX_BYTES: Final = 1 << 19


class Channel(enum.StrEnum):
    """What a connection is for."""

    CLIENT = "client"
    LEARNER = "learner"
    ELECTION = "election"
    STATUS = "status"
    """The payload of ACCEPTED is the whole response."""


class Frame(enum.IntEnum):
    """The kinds of frames."""

    HELLO = 1
    TOKEN = 2
    ACCEPTED = 3
    UNAVAILABLE = 4
    """The server does not serve the channel now, as if its port were closed."""
    REFUSED = 5
    """Retrying does not help. The payload is the reason."""


class RefusedError(ConnectionError):
    """The server refuses the credentials, the principal or the cluster id."""


class Hello(NamedTuple):
    """The first frame."""

    channel: Channel
    cluster_id: str | None = None
    """None if the client does not know its cluster yet."""
    mechanism: str | None = None
    node_id: int | None = None
    """What the client says of itself. It proves nothing."""
    created_ms: int | None = None
    """When the client's cluster got its id. It differs if empty controllers have begun again with the same id."""

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, payload: bytes) -> Hello:
        """Raises ValueError."""
        try:
            fields = json.loads(payload)
        except RecursionError:
            fields = None
        match fields:
            case {"channel": str(channel), "cluster_id": str() | None as cluster, "mechanism": str() | None as name}:
                return cls(Channel(channel), cluster, name, fields.get("node_id"), fields.get("created_ms"))
        raise ValueError("the first frame is not a HELLO")


class Exchange(Protocol):
    """The client's side of one SASL authentication."""

    is_done: bool

    def answer(self, token: bytes) -> bytes:
        """The response to a token of the server, which is empty at first."""


class Preamble(asyncio.Protocol):
    """One side of a connection until :meth:`hand_over`."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self._unread = bytearray()
        self._changed = asyncio.Event()
        self._lost: Exception | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._unread += data
        self._changed.set()
        if len(self._unread) > 2 * _PAYLOAD_MAX_BYTES:
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._lost = exc if isinstance(exc, OSError) else ConnectionResetError("the connection was closed")
        self._changed.set()

    @property
    def peer_host(self) -> str:
        """The IP address of the other side."""
        return str((self.transport.get_extra_info("peername") or ("",))[0]).removeprefix("::ffff:")

    async def peek(self, size: int) -> bytes:
        """The next bytes, which stay unread. Raises OSError."""
        while len(self._unread) < size:
            if self._lost is not None:
                raise self._lost
            self._changed.clear()
            await self._changed.wait()
        return bytes(self._unread[:size])

    async def read(self, size: int) -> bytes:
        """Raises OSError."""
        data = await self.peek(size)
        del self._unread[:size]
        return data

    async def receive(self) -> tuple[int, bytes]:
        """The kind and the payload of the next frame. Raises OSError."""
        kind, size = FRAME_HEAD.unpack(await self.read(FRAME_HEAD.size))
        if size > _PAYLOAD_MAX_BYTES:
            raise ConnectionAbortedError("the other side does not speak the protocol of Corral's controller listener")
        return kind, await self.read(size)

    def send(self, kind: Frame, payload: bytes = b"") -> None:
        if not self.transport.is_closing():
            self.transport.write(FRAME_HEAD.pack(kind, len(payload)) + payload)

    async def introduce(self, hello: Hello, exchange: Exchange | None) -> bytes:
        """Run the client's side, and return the payload of ACCEPTED.

        Raises RefusedError, ConnectionRefusedError for UNAVAILABLE, other OSErrors, and what ``exchange`` raises.
        """
        if not self.transport.is_closing():
            self.transport.write(MAGIC)
        self.send(Frame.HELLO, hello.encode())
        if exchange is not None:
            # Kerberos asks its server here for a ticket.
            is_slow = hello.mechanism == "GSSAPI"
            self.send(Frame.TOKEN, await asyncio.to_thread(exchange.answer, b"") if is_slow else exchange.answer(b""))
        while True:
            kind, payload = await self.receive()
            if kind == Frame.TOKEN and exchange is not None:
                token = b"" if exchange.is_done else exchange.answer(payload)
                if token or not exchange.is_done:
                    self.send(Frame.TOKEN, token)
            elif kind == Frame.ACCEPTED and (exchange is None or exchange.is_done):
                return payload
            elif kind == Frame.UNAVAILABLE:
                raise ConnectionRefusedError(payload.decode("utf-8", "replace"))
            elif kind == Frame.REFUSED:
                raise RefusedError(payload.decode("utf-8", "replace"))
            else:
                raise ConnectionAbortedError(f"the server has sent an unexpected frame of kind {kind}")

    def hand_over(self, protocol: asyncio.BaseProtocol) -> None:
        """Give the connection, and what is unread, to another protocol. Raises OSError if it has ended."""
        if self._lost is not None or self.transport.is_closing():
            raise self._lost or ConnectionResetError("the connection was closed")
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        if self._unread:
            cast("asyncio.Protocol", protocol).data_received(bytes(self._unread))
