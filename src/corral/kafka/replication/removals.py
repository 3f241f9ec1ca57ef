"""Keeps tombstones and markers while a replica may still need them."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from corral.kafka.log.config import LONG_MAX
from corral.system.repeated_warnings import RateLimitedLog

if TYPE_CHECKING:
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.replication.cluster_view import ClusterView
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.system.clock import Clock

log = logging.getLogger(__name__)


class RemovalDelays:
    """Compaction stays below the high watermark, so the replicas in the ISR have all that it removes."""

    def __init__(
        self, replicas: Replicas, metadata: ClusterView, clock: Clock, wait_max_ms: int, lag_max_ms: int
    ) -> None:
        """A follower that has not fetched for longer than ``lag_max_ms`` counts as absent."""
        self._replicas = replicas
        self._metadata = metadata
        self._clock = clock
        self._wait_max_ms = wait_max_ms
        self._lag_max_ms = lag_max_ms
        self._limited_log = RateLimitedLog(clock, log)
        self._copies: WeakKeyDictionary[Partition, dict[int, int]] = WeakKeyDictionary()
        """The followers that fetch outside the ISR, and when a compaction first waited for each."""

    def of(self, key: PartitionKey) -> int:
        """How long after their delete horizon the tombstones and markers of a partition stay."""
        partition, state = self._replicas.find(*key), self._metadata.partition(*key)
        if partition is not None and partition.is_leader:
            copying = self._copying(partition)
            self._warn_of_long_copies(partition, copying)
            if copying:
                # A removal would make that copy begin again, perhaps for ever.
                return LONG_MAX
            return 0 if set(partition.replicas) <= set(partition.isr) else self._wait_max_ms
        return 0 if state is not None and set(state.replicas) <= set(state.isr) else self._wait_max_ms

    def _copying(self, partition: Partition) -> list[int]:
        followers, since_ms = partition.followers, self._clock.monotonic_ms() - self._lag_max_ms
        return [
            broker
            for broker in partition.replicas
            if followers is not None and broker in followers and broker not in partition.isr
            if followers[broker].end_offset >= 0 and followers[broker].fetched_ms > since_ms
        ]

    def _warn_of_long_copies(self, partition: Partition, brokers: list[int]) -> None:
        now_ms, before = self._clock.monotonic_ms(), self._copies.pop(partition, {})
        if brokers:
            self._copies[partition] = {broker: before.get(broker, now_ms) for broker in brokers}
        for broker in brokers:
            if now_ms - before.get(broker, now_ms) > self._wait_max_ms:
                self._limited_log.warn(
                    f"copy to {broker}",
                    "%r keeps all tombstones and transaction markers: broker %d has been fetching it outside the ISR "
                    "for longer than log.cleaner.replica.wait.max.ms=%d. Check that broker's free space and the "
                    "replication throttles, or move the replica",
                    *(partition, broker, self._wait_max_ms),
                )
