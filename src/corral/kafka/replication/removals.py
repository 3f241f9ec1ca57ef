"""Keeps tombstones and markers while a replica may still need them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.log.config import LONG_MAX

if TYPE_CHECKING:
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.replication.cluster_view import ClusterView
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.system.clock import Clock


@dataclass(frozen=True, slots=True)
class RemovalDelays:
    """Compaction stays below the high watermark, so the replicas in the ISR have all that it removes."""

    replicas: Replicas
    metadata: ClusterView
    clock: Clock
    wait_max_ms: int
    lag_max_ms: int
    """A follower that has not fetched for longer counts as absent."""

    def of(self, key: PartitionKey) -> int:
        """How long after their delete horizon the tombstones and markers of a partition stay."""
        partition, state = self.replicas.find(*key), self.metadata.partition(*key)
        if partition is not None and partition.is_leader:
            if self._is_being_copied(partition):
                # A removal would make that copy begin again, perhaps for ever.
                return LONG_MAX
            return 0 if set(partition.replicas) <= set(partition.isr) else self.wait_max_ms
        return 0 if state is not None and set(state.replicas) <= set(state.isr) else self.wait_max_ms

    def _is_being_copied(self, partition: Partition) -> bool:
        followers, since_ms = partition.followers, self.clock.monotonic_ms() - self.lag_max_ms
        return followers is not None and any(
            followers[broker].end_offset >= 0 and followers[broker].fetched_ms > since_ms
            for broker in partition.replicas
            if broker in followers and broker not in partition.isr
        )
