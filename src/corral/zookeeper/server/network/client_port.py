"""The client port of a member of an ensemble. It stays open while the member's role, and so its server, changes."""

from __future__ import annotations

import asyncio
import errno
import logging
from typing import TYPE_CHECKING, Final, Protocol, cast

from corral.system.net.listeners import close_listeners, listen
from corral.system.polling import loop_backoff
from corral.system.repeated_warnings import RateLimitedLog
from corral.zookeeper.server.network.client_security import ClientSecurity
from corral.zookeeper.server.stats import ServerStats
from corral.zookeeper.server.words import TELNET_BREAK, WORDS, FourLetterWords

if TYPE_CHECKING:
    from corral.system.host import Machine
    from corral.system.net.listeners import Listener
    from corral.zookeeper.server.config import ServerConfig
    from corral.zookeeper.server.connection import Connection

_WORD_BYTES: Final = 4
_BIND_LIMIT_S: Final = 0.25
_BIND_PAUSE_S: Final = 0.05

log = logging.getLogger(__name__)


class ClientServer(Protocol):
    """What takes the connections of a client port."""

    port: int
    serving: bool

    def make_connection(self) -> Connection: ...


class ClientPort:
    """Hands connections to ``server``. Without a server it answers admin commands and closes all other connections."""

    def __init__(self, config: ServerConfig, machine: Machine) -> None:
        self.config = config
        self.port = config.client_port
        self.server: ClientServer | None = None
        self.words = FourLetterWords(config, None)
        self.stats = ServerStats(0)
        """The member replaces them by its own before it opens the port."""
        self.unserved: set[UnservedConnection] = set()
        self._machine = machine
        self._listener: Listener | None = None
        self._secure_listener: Listener | None = None
        self.secure_port: int | None = None
        """The port for clients with TLS, if it is another one. It does not move."""
        self._host = config.client_port_address
        self._moving: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<ClientPort {self.port} of {self.server or 'no server'}>"

    async def open(self) -> None:
        """Listen. Raises OSError, and ConfigError if the certificates cannot be used."""
        self._loop = asyncio.get_running_loop()
        self._security = ClientSecurity(self.config, RateLimitedLog(self._machine.clock), self.stats.handshakes)
        await self._listen(self._host, self.port)
        self._secure_listener = await self._security.open_secure_port(self._machine)
        if self._secure_listener is not None:
            self.secure_port = self._secure_listener.port
            await self._secure_listener.serve(self.accept, self._security.secure_port)

    async def _listen(self, host: str | None, port: int) -> None:
        listener = await listen(self._machine, host, port, backlog=self.config.listen_backlog)
        try:
            await listener.serve(self.accept, self._security.client_port)
        except BaseException:
            listener.close_now()
            raise
        self._listener, self._host, self.port = listener, host, listener.port
        if self.config.secure.is_only_port:
            self.secure_port = listener.port
        if self.server is not None:
            self.server.port = self.port

    def move(self, host: str | None, port: int) -> None:
        """Move to another address and port; connections stay. If that fails, log a warning and keep the old ones."""
        if self._moving is not None:
            self._moving.cancel()
            self._moving = None
        if (host, port) != (self._host, self.port):
            self._moving = self._loop.create_task(self._move(host, port))

    async def _move(self, host: str | None, port: int) -> None:
        before, old_host, old_port = self._listener, self._host, self.port
        assert before is not None
        if port == old_port:
            # One address cannot be bound while the same port is bound at all addresses.
            await before.close()
        try:
            await self._listen_soon(host, port)
        except OSError as error:
            log.warning("cannot listen for clients on port %d of %s: %s", port, host or "all addresses", error.strerror)
            if port == old_port:
                await self._take_back(old_host, old_port)
        else:
            await before.close()
            log.info("listening for clients on port %d of %s", port, host or "all addresses")

    async def _take_back(self, host: str | None, port: int) -> None:
        try:
            await self._listen_soon(host, port)
        except OSError as error:
            log.critical("no longer listening for clients: port %d cannot be bound again: %s", port, error.strerror)

    async def _listen_soon(self, host: str | None, port: int) -> None:
        """As :meth:`_listen`, but retry while the port is still in use."""
        backoff = loop_backoff(_BIND_PAUSE_S, timeout_s=_BIND_LIMIT_S)
        while True:
            try:
                await self._listen(host, port)
            except OSError as error:
                if backoff.expired or error.errno != errno.EADDRINUSE:
                    raise
            else:
                return
            await asyncio.sleep(backoff.next())

    async def close(self) -> None:
        """Stop listening. Each server closes its own connections."""
        if self._moving is not None:
            self._moving.cancel()
            await asyncio.wait([self._moving])
        listeners = [each for each in (self._listener, self._secure_listener) if each is not None]
        if not listeners:
            return
        await close_listeners(listeners)
        # A connection that is being accepted gets its protocol two loop iterations later, and is closed one after that.
        for _ in range(3):
            await asyncio.sleep(0)
            for connection in list(self.unserved):
                connection.abort()
        for listener in listeners:
            await listener.wait_closed()

    def after(self, delay_s: float, connection: UnservedConnection) -> asyncio.TimerHandle:
        """Close a connection after ``delay_s``."""
        return self._loop.call_later(delay_s, connection.abort)

    def accept(self) -> asyncio.Protocol:
        """The protocol for a new connection."""
        server = self.server
        return server.make_connection() if server is not None and server.serving else UnservedConnection(self)


class UnservedConnection(asyncio.Protocol):
    """A connection accepted while this member has no server: answers an admin command, then closes."""

    def __init__(self, port: ClientPort) -> None:
        self._port = port
        self._data = b""
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self._transport = cast("asyncio.Transport", transport)
        self._port.unserved.add(self)
        self._timeout = self._port.after(self._port.config.limits.sessionless_connection_timeout_ms / 1000, self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timeout.cancel()
        self._port.unserved.discard(self)

    def abort(self) -> None:
        """Close at once."""
        self._transport.abort()

    def data_received(self, data: bytes) -> None:
        self._data += data
        name = self._data[:_WORD_BYTES]
        if len(name) < _WORD_BYTES or (name in WORDS and len(self._data) < WORDS[name].size):
            return
        if name in WORDS and name != TELNET_BREAK:
            argument = self._data[_WORD_BYTES : WORDS[name].size]
            self._transport.write(self._port.words.answer(name, argument).encode())
        elif name not in WORDS:
            self._port.stats.count("cnxn_closed_without_zk_server_running")
        self._transport.close()
