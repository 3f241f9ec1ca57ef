"""Tells every partition of a transaction how it ended, and does not stop before each of them knows."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import WritableTxnMarker
from corral.kafka.protocol.partitions import PartitionKey
from corral.system.timers import Timers

RETRY_MS: Final = 100
"""Pause before a partition is told again, after it had no leader or refused the marker for a while."""

_FENCED: Final = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.TRANSACTION_COORDINATOR_FENCED)
"""A newer coordinator, or a newer transaction of this one, has written to the partition: it needs no marker."""
_ACCEPTED: Final = (ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, *_FENCED)

LeaderOf = Callable[[str, int], int | None]
"""The broker that leads a partition: -1 if it has no leader now, None if the partition does not exist."""
Failures = Mapping[PartitionKey, int]
"""The partitions that have not got a marker, each with its error code."""
SendMarker = Callable[[int, WritableTxnMarker, list[PartitionKey], Callable[[Failures], None]], None]
"""``send(broker, marker, partitions, done)``. The marker itself names no topics."""


class _Delivery:
    """A marker, and the partitions that do not have it yet."""

    __slots__ = ("done", "is_cancelled", "marker", "partitions")

    def __init__(self, marker: WritableTxnMarker, partitions: Iterable[PartitionKey], done: Callable[[], None]) -> None:
        self.marker = marker
        self.partitions = set(partitions)
        self.done = done
        self.is_cancelled = False


class MarkerSender:
    """Sends markers to the leaders of partitions."""

    def __init__(self, leader_of: LeaderOf, send: SendMarker, timers: Timers) -> None:
        self._leader_of = leader_of
        self._send = send
        self._timers = timers

    def write(
        self, marker: WritableTxnMarker, partitions: Iterable[PartitionKey], done: Callable[[], None], now_ms: int
    ) -> Callable[[], None]:
        """Write a marker to partitions; ``done`` is called when all have it. Returns a function that cancels it."""
        delivery = _Delivery(marker, partitions, done)
        if delivery.partitions:
            self._deliver(delivery, delivery.partitions, now_ms)
        else:
            done()

        def cancel() -> None:
            delivery.is_cancelled = True

        return cancel

    def _deliver(self, delivery: _Delivery, partitions: Iterable[PartitionKey], now_ms: int) -> None:
        by_leader: dict[int | None, list[PartitionKey]] = {}
        for partition in sorted(partitions):  # so that a simulation can be repeated
            by_leader.setdefault(self._leader_of(*partition), []).append(partition)
        for leader, led in by_leader.items():
            if leader is None:
                self._accepted(delivery, led)
            elif leader < 0:
                self._retry(delivery, led, now_ms)
            else:
                self._send_to(leader, delivery, led, now_ms)

    def _send_to(self, leader: int, delivery: _Delivery, partitions: list[PartitionKey], now_ms: int) -> None:
        def answered(failures: Failures) -> None:
            if delivery.is_cancelled:
                return
            accepted = partitions
            if failures and (refused := {key for key, code in failures.items() if code not in _ACCEPTED}):
                accepted = [key for key in partitions if key not in refused]
                self._retry(delivery, refused, now_ms)
            self._accepted(delivery, accepted)

        self._send(leader, delivery.marker, partitions, answered)

    def _retry(self, delivery: _Delivery, partitions: Collection[PartitionKey], now_ms: int) -> None:
        again = frozenset(partitions)

        def retry(later_ms: int) -> None:
            if not delivery.is_cancelled:
                self._deliver(delivery, again, later_ms)

        self._timers.start((delivery, again), now_ms + RETRY_MS, retry)

    def _accepted(self, delivery: _Delivery, partitions: Collection[PartitionKey]) -> None:
        if partitions:
            delivery.partitions.difference_update(partitions)
            if not delivery.partitions:
                delivery.done()
