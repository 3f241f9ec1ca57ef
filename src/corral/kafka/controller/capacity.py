"""Whether the cluster has room for more partitions."""

from __future__ import annotations

from typing import Final

from corral.kafka.metadata.cache import MetadataCache
from corral.kafka.protocol.limits import CLUSTER_PARTITIONS_MAX, CLUSTER_REPLICAS_MAX

_BASE_BYTES: Final = 128 << 20
"""Memory of a broker without partitions, with the address space of its threads."""
_PARTITION_BYTES: Final = 16 << 10
"""Twice what a small partition takes in a process that is its leader, the controller and the coordination service."""
_PARTITIONS_MIN: Final = 1000


class CapacityError(ValueError):
    """More partitions would exceed a limit. The text names it."""


class Capacity:
    """Counts the partitions that exist, and those that this broker has written but not yet seen in its metadata."""

    def __init__(self, metadata: MetadataCache, memory_bytes: int) -> None:
        self._metadata = metadata
        self._memory_bytes = memory_bytes
        self._reserved: dict[str, tuple[int, int, int]] = {}
        """By topic: its future number of partitions, and the partitions and replicas that are added."""
        self._partitions = self._replicas = 0
        """The sums of what is reserved."""
        metadata.on_update(self._release_announced)

    def check(self, partitions: int, replicas: int) -> None:
        """Raise CapacityError unless there is room for that many more partitions, and replicas in all."""
        total = self._metadata.partition_total + self._partitions + partitions
        if total > CLUSTER_PARTITIONS_MAX:
            raise CapacityError(
                f"The cluster would have {total} partitions, and the limit is {CLUSTER_PARTITIONS_MAX}."
            )
        fitting = max((self._memory_bytes - _BASE_BYTES) // _PARTITION_BYTES, _PARTITIONS_MIN)
        if total > fitting:
            raise CapacityError(
                f"The cluster would have {total} partitions, and the limit is {fitting} for a broker with "
                f"{self._memory_bytes >> 20} MiB of memory. Delete topics, or give the brokers more memory."
            )
        total = self._metadata.replica_total + self._replicas + replicas
        if total > CLUSTER_REPLICAS_MAX:
            raise CapacityError(f"The cluster would have {total} replicas, and the limit is {CLUSTER_REPLICAS_MAX}.")

    def reserve(self, topic: str, count: int, partitions: int, replicas: int) -> None:
        """Count added partitions and replicas until the metadata shows ``count`` partitions of the topic."""
        _, earlier_partitions, earlier_replicas = self._reserved.get(topic, (0, 0, 0))
        self._reserved[topic] = count, earlier_partitions + partitions, earlier_replicas + replicas
        self._partitions += partitions
        self._replicas += replicas

    def release(self, topic: str) -> None:
        """Stop counting what was reserved for a topic."""
        _, partitions, replicas = self._reserved.pop(topic, (0, 0, 0))
        self._partitions -= partitions
        self._replicas -= replicas

    def _release_announced(self) -> None:
        for topic, (count, _, _) in tuple(self._reserved.items()):
            if self._metadata.partition_count(topic) >= count:
                self.release(topic)
