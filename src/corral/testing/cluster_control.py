"""Functions with which a test looks into a broker of a cluster; see :mod:`corral.testing.control`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.replication.coordinators import coordinator_partition
from corral.testing.errors import ServerError

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker
    from corral.testing.broker_program import BrokerProgram


@dataclass(frozen=True, slots=True)
class ClusterView:
    """What a broker knows of its cluster."""

    brokers: frozenset[int]
    """The brokers that are registered."""
    controller: int
    controller_epoch: int
    partitions: frozenset[TopicPartition]
    """All partitions that the broker has heard of."""
    leads: dict[TopicPartition, int]
    """The leader epoch of each partition that this broker leads."""
    out_of_sync: frozenset[TopicPartition]
    """Partitions that this broker leads, and of which a replica on a registered broker is not in sync."""


async def view(program: BrokerProgram) -> ClusterView:
    """What a broker knows of its cluster."""
    broker = program.broker
    if broker is None or not broker.is_started:
        # A node waits for its quorum.
        return ClusterView(frozenset(), -1, -1, frozenset(), {}, frozenset())
    metadata = broker.metadata
    led = [each for each in broker.replicas if each.is_leader]
    return ClusterView(
        brokers=frozenset(metadata.brokers),
        controller=metadata.controller_id,
        controller_epoch=metadata.controller_epoch,
        partitions=frozenset(
            TopicPartition(name, index) for name, topic in metadata.topics.items() for index in topic.partitions
        ),
        leads={TopicPartition(each.topic, each.index): each.leader_epoch for each in led},
        out_of_sync=frozenset(
            TopicPartition(each.topic, each.index)
            for each in led
            if not metadata.brokers.keys() & set(each.replicas) <= set(each.isr)
        ),
    )


async def coordinator_place(program: BrokerProgram, topic: str, key: str) -> TopicPartition:
    """The partition whose leader coordinates a group or transactional id. Creates its topic if it is missing."""
    broker = _broker(program)
    if not broker.metadata.partition_count(topic):
        error = await broker.coordinator_topics.create(topic)
        if error:
            raise ServerError(f"there is no coordinator: {error.name}")
    return TopicPartition(topic, coordinator_partition(key, broker.metadata.partition_count(topic)))


def _broker(program: BrokerProgram) -> Broker:
    assert program.broker is not None
    return program.broker
