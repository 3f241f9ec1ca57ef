"""Tells every partition of a transaction how it ended, and does not stop before each of them knows."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersResponse,
)
from corral.kafka.protocol.partitions import PartitionKey
from corral.kafka.transactions.transaction import indexes_by_topic
from corral.system.timers import Timers

RETRY_MS: Final = 100
"""Pause before a partition is told again, after it had no leader or refused the marker for a while."""

_FENCED: Final = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.TRANSACTION_COORDINATOR_FENCED)
"""A newer coordinator, or a newer transaction of this one, has written to the partition: it needs no marker."""
_ACCEPTED: Final = (ErrorCode.NONE, ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, *_FENCED)

LeaderOf = Callable[[str, int], int | None]
"""The broker that leads a partition: -1 if it has no leader now, None if the partition does not exist."""
SendMarker = Callable[[int, WritableTxnMarker, Callable[[WriteTxnMarkersResponse | None], None]], None]
"""``send(broker, marker, done)``; ``done`` gets None if the broker could not be reached.

The answer may have results for the markers of other producers, too.
"""


class Marker(NamedTuple):
    """The end of a transaction."""

    producer_id: int
    epoch: int
    is_commit: bool
    coordinator_epoch: int
    transaction_version: int


class _Delivery:
    """A marker, and the partitions that do not have it yet."""

    __slots__ = ("done", "is_cancelled", "marker", "partitions")

    def __init__(self, marker: Marker, partitions: Iterable[PartitionKey], done: Callable[[], None]) -> None:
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
        self, marker: Marker, partitions: Iterable[PartitionKey], done: Callable[[], None], now_ms: int
    ) -> Callable[[], None]:
        """Write a marker to partitions; ``done`` is called when all have it. Returns a function that cancels it."""
        delivery = _Delivery(marker, partitions, done)
        if delivery.partitions:
            self._deliver(delivery, frozenset(delivery.partitions), now_ms)
        else:
            done()

        def cancel() -> None:
            delivery.is_cancelled = True

        return cancel

    def _deliver(self, delivery: _Delivery, partitions: frozenset[PartitionKey], now_ms: int) -> None:
        by_leader: dict[int | None, set[PartitionKey]] = {}
        for partition in sorted(partitions):  # so that a simulation can be repeated
            by_leader.setdefault(self._leader_of(*partition), set()).add(partition)
        self._accepted(delivery, by_leader.pop(None, set()))
        if homeless := by_leader.pop(-1, None):
            self._retry(delivery, homeless, now_ms)
        for leader, led in by_leader.items():
            if leader is not None:
                self._send_to(leader, delivery, led, now_ms)

    def _send_to(self, leader: int, delivery: _Delivery, partitions: set[PartitionKey], now_ms: int) -> None:
        marker = delivery.marker
        message = WritableTxnMarker(
            producer_id=marker.producer_id,
            producer_epoch=marker.epoch,
            transaction_result=marker.is_commit,
            topics=[
                WritableTxnMarkerTopic(name=topic, partition_indexes=indexes)
                for topic, indexes in indexes_by_topic(partitions)
            ],
            coordinator_epoch=marker.coordinator_epoch,
            transaction_version=marker.transaction_version,
        )

        def answered(response: WriteTxnMarkersResponse | None) -> None:
            if delivery.is_cancelled:
                return
            accepted = {
                (topic.name, result.partition_index)
                for each in (response.markers if response else ())
                if each.producer_id == marker.producer_id
                for topic in each.topics
                for result in topic.partitions
                if result.error_code in _ACCEPTED
            }
            if refused := partitions - accepted:
                self._retry(delivery, refused, now_ms)
            self._accepted(delivery, accepted)

        self._send(leader, message, answered)

    def _retry(self, delivery: _Delivery, partitions: set[PartitionKey], now_ms: int) -> None:
        again = frozenset(partitions)

        def retry(later_ms: int) -> None:
            if not delivery.is_cancelled:
                self._deliver(delivery, again, later_ms)

        self._timers.start((delivery, again), now_ms + RETRY_MS, retry)

    def _accepted(self, delivery: _Delivery, partitions: set[PartitionKey]) -> None:
        if partitions:
            delivery.partitions -= partitions
            if not delivery.partitions:
                delivery.done()
