"""All connections of a broker: how many there may be, and which have been idle for too long."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, deque
from itertools import chain
from typing import TYPE_CHECKING, Final

from corral.system.settings.values import INT_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from corral.kafka.server.config.model import ListenerLimits, NetworkSettings
    from corral.kafka.server.network.connection import Connection
    from corral.kafka.server.network.connection_rates import ConnectionRates
    from corral.system.repeated_warnings import RateLimitedLog

log = logging.getLogger(__name__)

_SEARCHES: Final = 10
"""Searches for idle connections in the time that a connection may be idle."""
_DELAYED_MAX: Final = 1024
"""The most connections that are held because of a rate, as many as the queue of a listener takes."""


class Connections:
    """Accepts connections within the limits, and closes idle ones.

    A connection over a limit of the broker or its listener waits. One over a limit of its address is closed.
    """

    def __init__(
        self, settings: NetworkSettings, limited_log: RateLimitedLog, rates: ConnectionRates | None = None
    ) -> None:
        self._max_idle_ms = settings.connections_max_idle_ms
        self._waiting_max = settings.socket_listen_backlog_size
        self._limited_log = limited_log
        self._rates = rates
        self._protected = settings.inter_broker_listener if len(settings.addresses) > 1 else None
        """Clients must not use up what brokers need, so the limits of the broker do not hold here (KIP-402)."""
        self._served: dict[Connection, int] = {}
        """Each with the number of searches in which it was idle."""
        self._waiting: dict[str, deque[Connection]] = {}
        """By listener."""
        self._rejected: dict[Connection, asyncio.TimerHandle] = {}
        """Over the quota of their address. Closing them late slows down a client that connects again at once."""
        self._per_host: dict[str, int] = {}
        self._per_listener: Counter[str] = Counter()
        self._search: asyncio.TimerHandle | None = None
        self._retry: asyncio.TimerHandle | None = None
        self.configure(settings, {})

    def configure(self, settings: NetworkSettings, of_listeners: Mapping[str, ListenerLimits]) -> None:
        """Use other limits for new connections, and for those that wait."""
        self._max = settings.max_connections
        self._max_rate = settings.max_connection_creation_rate
        self._max_per_host = settings.max_connections_per_ip
        self._max_of_hosts: Mapping[str, int] = settings.connections_of_hosts
        self._of_listeners = of_listeners
        self._serve_waiting()

    def __len__(self) -> int:
        return len(self._served) + sum(map(len, self._waiting.values())) + len(self._rejected)

    def __iter__(self) -> Iterator[Connection]:
        return chain(self._served, *self._waiting.values(), self._rejected)

    def add(self, connection: Connection) -> bool:
        """Accept a connection, or let it wait until the limits allow it. False: close it."""
        host = connection.client_host
        count = self._per_host.get(host, 0) + 1
        limit = self._max_of_hosts.get(host, self._max_per_host)
        if count > limit:
            self._limited_log.warn(
                "connections of a host",
                "refused a connection of %s, which has %d already; see max.connections.per.ip",
                host,
                limit,
            )
            return False
        if self._rates is not None and (delay_ms := self._rates.admit_host(host)):
            return self._reject(connection, delay_ms)
        waiting = self._waiting.setdefault(connection.listener, deque())
        if waiting or not self._admit(connection):
            is_full = self._is_full(connection.listener)
            if len(waiting) >= (self._waiting_max if is_full else max(self._waiting_max, _DELAYED_MAX)):
                key = "max.connections" if is_full else "max.connection.creation.rate"
                self._limited_log.warn("connections", "refused a connection of %s: too many wait; see %s", host, key)
                return False
            waiting.append(connection)
            connection.mute()
        self._per_host[host] = count
        if self._search is None and self._max_idle_ms >= 0:
            self._schedule_search()
        return True

    def _reject(self, connection: Connection, delay_ms: int) -> bool:
        self._limited_log.warn(
            "connection rate of a host",
            "refused a connection of %s, which is over its quota connection_creation_rate",
            connection.client_host,
        )
        if len(self._rejected) >= _DELAYED_MAX:
            return False
        connection.mute()
        self._rejected[connection] = asyncio.get_running_loop().call_later(delay_ms / 1000, connection.abort)
        return True

    def _is_full(self, listener: str) -> bool:
        own = self._of_listeners.get(listener)
        if own is not None and self._per_listener[listener] >= own.max_connections:
            return True
        return listener != self._protected and len(self._served) >= self._max

    def _admit(self, connection: Connection) -> bool:
        """Count a connection as served if the limits allow one more."""
        listener = connection.listener
        if self._is_full(listener):
            return False
        own = self._of_listeners.get(listener)
        rates = {
            None: INT_MAX if listener == self._protected else self._max_rate,
            listener: INT_MAX if own is None else own.max_connection_creation_rate,
        }
        limits = {name: rate for name, rate in rates.items() if rate < INT_MAX}
        if limits and self._rates is not None and (delay_ms := self._rates.admit_listener(limits)):
            if self._retry is None:
                self._retry = asyncio.get_running_loop().call_later(delay_ms / 1000, self._retry_waiting)
            return False
        self._served[connection] = 0
        self._per_listener[listener] += 1
        return True

    def _retry_waiting(self) -> None:
        self._retry = None
        self._serve_waiting()

    def _serve_waiting(self) -> None:
        """Those that have waited longest come first."""
        for waiting in tuple(self._waiting.values()):
            while waiting and self._admit(waiting[0]):
                waiting.popleft().unmute()

    def remove(self, connection: Connection) -> None:
        """A connection was closed: one that waits may take its place."""
        if self._served.pop(connection, None) is not None:
            self._per_listener[connection.listener] -= 1
            self._serve_waiting()
        elif connection in self._waiting.get(connection.listener, ()):
            self._waiting[connection.listener].remove(connection)
        else:
            if (closing := self._rejected.pop(connection, None)) is not None:
                closing.cancel()
            return
        host = connection.client_host
        self._per_host[host] -= 1
        if not self._per_host[host]:
            del self._per_host[host]

    def close_all(self) -> None:
        """Close every connection, and look for idle ones no longer."""
        for timer in filter(None, (self._search, self._retry)):
            timer.cancel()
        self._max_idle_ms = -1
        self._rates = None
        for connection in tuple(self):
            connection.close()

    def _schedule_search(self) -> None:
        delay_s = max(self._max_idle_ms, 1) / 1000 / _SEARCHES
        self._search = asyncio.get_running_loop().call_later(delay_s, self._close_idle)

    def _close_idle(self) -> None:
        self._search = None
        idle = []
        for connection, searches in self._served.items():
            if connection.was_active or connection.is_waiting_for_broker:
                connection.was_active = False
                self._served[connection] = 0
            elif searches >= _SEARCHES:
                idle.append(connection)
            else:
                self._served[connection] = searches + 1
        for connection in idle:
            log.debug("closing the idle connection of %s", connection.client_host)
            connection.abort()
        if len(self):
            self._schedule_search()
