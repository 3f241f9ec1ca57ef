"""The connections of a server: how many there may be, and which ones are cut off."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.system.disk.open_files import is_reserved

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.system.clock import Clock
    from corral.system.repeated_warnings import RateLimitedLog
    from corral.zookeeper.server.config import ServerConfig
    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.stats import ServerStats


_FAREWELL_LIMIT_MS: Final = 10_000
"""A client that is sent its last replies has this long to read them."""


class Connections:
    """All connections, in the order in which they were made."""

    def __init__(self, config: ServerConfig, clock: Clock, stats: ServerStats, limited_log: RateLimitedLog) -> None:
        self._config = config
        self._clock = clock
        self._stats = stats
        self._limited_log = limited_log
        self._all: dict[Connection, None] = {}
        self._by_address: dict[str, int] = {}
        self._without_session: dict[Connection, int] = {}
        """New connections, and when each must have a session, in ms of the monotonic clock."""
        self._closing: dict[Connection, int] = {}
        """Closed connections with unsent replies, and when each is cut off."""

    def __repr__(self) -> str:
        return f"<Connections: {len(self)}>"

    def __len__(self) -> int:
        return len(self._all)

    def __contains__(self, connection: object) -> bool:
        return connection in self._all

    def __iter__(self) -> Iterator[Connection]:
        return iter(self._all)

    def add(self, connection: Connection) -> None:
        """Take a new connection, or reset it if there are too many."""
        limits = self._config.limits
        address = connection.peer[0]
        held = self._by_address.get(address, 0)
        self._by_address[address] = held + 1
        self._all[connection] = None
        self._without_session[connection] = self._clock.monotonic_ms() + limits.sessionless_connection_timeout_ms
        transport = connection.transport
        connected = transport.get_extra_info("socket") if transport is not None else None
        if (0 < limits.max_client_connections <= held) or (0 < limits.max_connections < len(self._all)):
            self._limited_log.warn(
                "too many connections",
                "%s has %d connections, the server %d: one more is refused",
                *(address, held, len(self._all) - 1),
            )
            self._refuse(connection)
        elif connected is not None and is_reserved(connected.fileno()):
            self._limited_log.warn(
                "too many open files",
                "a connection of %s is refused, because the process may open few more files (%d connections):"
                " raise its limit (ulimit -n, LimitNOFILE= of systemd)",
                *(address, len(self._all) - 1),
            )
            self._refuse(connection)
        elif connected is not None and self._config.client_tcp_keepalive:
            with suppress(OSError):  # On macOS it fails after a reset, which the first read then reports.
                connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def adopt(self, connection: Connection) -> None:
        """Take a connection that an earlier server has admitted."""
        self._by_address[connection.peer[0]] = self._by_address.get(connection.peer[0], 0) + 1
        self._all[connection] = None

    def _refuse(self, connection: Connection) -> None:
        self._stats.count("connection_rejected")
        connection.reset()

    def begin_closing(self, connection: Connection) -> None:
        """The server has closed the connection, but the client has not read all replies yet."""
        self._closing[connection] = self._clock.monotonic_ms() + _FAREWELL_LIMIT_MS

    def remove(self, connection: Connection) -> None:
        """The connection is gone."""
        for table in (self._all, self._without_session, self._closing):
            table.pop(connection, None)
        address = connection.peer[0]
        left = self._by_address.get(address, 0) - 1
        if left > 0:
            self._by_address[address] = left
        else:
            self._by_address.pop(address, None)

    def cut_off_overdue(self) -> None:
        """Cut off connections that never asked for a session, and closed ones whose client does not read."""
        now_ms = self._clock.monotonic_ms()
        for connection in _take_due(self._without_session, now_ms):
            if connection.session is None:
                self._stats.count("sessionless_connections_expired")
                connection.abort()
        for connection in _take_due(self._closing, now_ms):
            connection.abort()

    def deadline_ms(self, connection: Connection) -> int:
        """When a silent connection will be closed, on the monotonic clock."""
        if connection.session is not None:
            return connection.session.bucket_ms
        return self._without_session.get(connection, self._clock.monotonic_ms())


def _take_due(deadlines: dict[Connection, int], now_ms: int) -> list[Connection]:
    """Take out the connections whose time is over. They stand in the order of their deadlines."""
    due: list[Connection] = []
    for connection, deadline_ms in deadlines.items():
        if deadline_ms > now_ms:
            break
        due.append(connection)
    for connection in due:
        del deadlines[connection]
    return due
