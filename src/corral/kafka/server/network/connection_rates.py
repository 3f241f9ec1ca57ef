"""Limits on how fast connections are created: for the broker, a listener, and a client address (KIP-612)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.quotas.entities import ADDRESS, CONNECTION_RATE, parse_entity, read_quotas
from corral.kafka.server.config.addresses import canonical_address
from corral.system.metrics.rates import Rate

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.server.config.model import QuotaSettings
    from corral.system.clock import Clock

_HOSTS_MAX: Final = 100_000
"""The most client addresses whose rates are remembered. They take about 80 MB."""


class ConnectionRates:
    """Measures over the windows of ``quota.window.*``, as Kafka does. Only accepted connections count."""

    def __init__(self, settings: QuotaSettings, clock: Clock) -> None:
        self._clock = clock
        self._windows = settings.quota_window_num
        self._window_ms = settings.quota_window_size_seconds * 1000
        self._quotas: dict[str | None, float] = {}
        """By client address. None stands for the default of each address."""
        self._of_hosts: dict[str, Rate] = {}
        """The least recently used come first."""
        self._of_listeners: dict[str | None, Rate] = {}
        """None stands for the whole broker."""

    def configure(self, entity: str, config: Mapping[str, str]) -> None:
        """The settings of an entity in ``/config`` have changed."""
        if not entity.startswith("ips/"):
            return
        name = parse_entity(entity)[ADDRESS]
        host = None if name is None else canonical_address(name)
        quota = read_quotas(config).get(CONNECTION_RATE)
        if quota is None:
            self._quotas.pop(host, None)
        else:
            self._quotas[host] = quota

    def admit_host(self, host: str) -> int:
        """Count a connection within the quota of its address, and return 0. Else when to close it, in ms."""
        quota = self._quotas.get(host, self._quotas.get(None))
        if quota is None:
            return 0
        rate = self._of_hosts.pop(host, None) or Rate(self._windows, self._window_ms)
        self._of_hosts[host] = rate
        if len(self._of_hosts) > _HOSTS_MAX:
            del self._of_hosts[next(iter(self._of_hosts))]
        return self._admit([(rate, quota)])

    def admit_listener(self, limits: Mapping[str | None, int]) -> int:
        """Count a connection within all limits, and return 0. Else the milliseconds until the next attempt.

        ``limits`` has connections per second by listener, where None stands for the whole broker.
        """
        for name in limits.keys() - self._of_listeners.keys():
            self._of_listeners[name] = Rate(self._windows, self._window_ms)
        return self._admit([(self._of_listeners[name], limit) for name, limit in limits.items()])

    def _admit(self, rates: list[tuple[Rate, float]]) -> int:
        if any(limit <= 0 for _, limit in rates):
            return self._window_ms
        now_ms = self._clock.monotonic_ms()
        wait_ms = max([rate.add(1, limit, now_ms) for rate, limit in rates], default=0)
        if wait_ms:
            for rate, limit in rates:
                rate.add(-1, limit, now_ms)
        return min(wait_ms, self._window_ms)
