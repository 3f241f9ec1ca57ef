"""The error for a partition of which this broker has no replica."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import NO_UUID

if TYPE_CHECKING:
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.replication.replicas import Replicas


def missing_replica_error(
    replicas: Replicas, metadata: MetadataCache, topic: str, partition: int, topic_id: bytes = NO_UUID
) -> ErrorCode:
    """Why this broker has no replica of a partition. ``topic`` is empty if no topic has the id."""
    if not topic and topic_id != NO_UUID:
        return ErrorCode.UNKNOWN_TOPIC_ID
    if replicas.is_offline(topic, partition):
        return ErrorCode.KAFKA_STORAGE_ERROR
    is_elsewhere = metadata.partition(topic, partition) is not None
    return ErrorCode.NOT_LEADER_OR_FOLLOWER if is_elsewhere else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
