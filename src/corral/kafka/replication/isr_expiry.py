"""Takes followers out of the ISR that have not caught up within ``replica.lag.time.max.ms``."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Iterator

    from corral.kafka.replication.isr_requests import IsrRequests
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.system.clock import Clock

_CHECKS_AT_ONCE: Final = 200
"""Partitions whose replicas are checked between two turns of the event loop: less than a millisecond of work."""


class IsrExpiry:
    """Checks all partitions twice within the lag limit, until it is closed."""

    def __init__(
        self,
        replicas: Replicas,
        isr_requests: IsrRequests,
        lag_max_ms: int,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._replicas = replicas
        self._isr_requests = isr_requests
        self._lag_max_ms = lag_max_ms
        self._clock = clock
        self._loop = loop
        self._timer: asyncio.Handle = self._schedule()

    def close(self) -> None:
        """Check nothing any more."""
        self._timer.cancel()

    def _schedule(self) -> asyncio.Handle:
        return self._loop.call_later(self._lag_max_ms / 2000, lambda: self._check(iter(self._replicas)))

    def _check(self, partitions: Iterator[Partition]) -> None:
        """Check some partitions, and the rest of them after what clients have sent meanwhile."""
        now_ms = self._clock.monotonic_ms()
        checked = 0
        for partition in islice(partitions, _CHECKS_AT_ONCE):
            checked += 1
            if partition.drop_laggards(now_ms, self._lag_max_ms):
                self._isr_requests.submit(partition)
        self._timer = self._loop.call_soon(self._check, partitions) if checked == _CHECKS_AT_ONCE else self._schedule()
