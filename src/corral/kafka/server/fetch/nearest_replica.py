"""Sends consumers to a replica in their own rack, as ``replica.selector.class`` asks."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas


def find_nearer_replica(
    metadata: MetadataCache, replicas: Replicas, partition: Partition, rack: str, offset: int
) -> int:
    """The in-sync replica in a rack that has an offset and is ahead of the others; -1 if the leader should serve."""
    followers = partition.followers
    if followers is None or not replicas.tells_followers:
        return -1
    if offset < partition.lost_head_end:
        # A follower that has copied this log would skip those offsets.
        return -1
    brokers = metadata.brokers
    own = brokers.get(replicas.broker_id)
    if own is not None and own.rack == rack:
        return -1
    best = (-1, 0, -1)
    for broker_id in partition.isr:
        there = brokers.get(broker_id)
        if there is None or there.rack != rack or broker_id not in followers:
            continue
        follower = followers[broker_id]
        if follower.start_offset <= offset <= follower.end_offset:
            best = max(best, (follower.end_offset, follower.caught_up_ms, broker_id))
    return best[2]
