"""Reads the remote log segments in a store, and recreates their topics in a cluster (KIP-405)."""

from __future__ import annotations

from collections import defaultdict
from random import Random
from typing import TYPE_CHECKING

from corral import client
from corral.kafka.controller.placement import place_replicas
from corral.kafka.metadata.entity_configs import EntityConfigs
from corral.kafka.metadata.znodes import (
    BROKERS,
    PartitionAssignment,
    PartitionState,
    Registration,
    TopicAssignment,
    broker_path,
    partition_path,
    partitions_path,
    state_path,
    topic_path,
)
from corral.kafka.tiers.contents import TOPIC, StoredTopic, read_names
from corral.kafka.tiers.stores import open_store
from corral.ops.broker_metadata import metadata_client
from corral.ops.errors import OpsError
from corral.system.clock import Clock

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from corral.kafka.server.config import BrokerConfig
    from corral.kafka.tiers.contents import StoredSegment
    from corral.kafka.tiers.stores import StoredObject
    from corral.ops.reporter import Reporter


def stored_partitions(stored: Iterable[StoredObject]) -> Iterator[tuple[str, str, int, Sequence[StoredSegment]]]:
    """Topic name, topic id, partition and segments of each topic partition that has remote segments."""
    folders = defaultdict(list)
    for each in stored:
        parts = each.name.split("/")
        if len(parts) == 4 and parts[2].isdecimal():
            folders[parts[0], parts[1], int(parts[2])].append(each)
    for (topic, topic_id, partition), objects in sorted(folders.items()):
        segments = read_names(f"{topic}/{topic_id}/{partition}/", objects).segments
        if segments:
            yield topic, topic_id, partition, segments


async def restore_topics(reporter: Reporter, config: BrokerConfig, wanted: Sequence[str], *, dry_run: bool) -> None:
    """Create the ``wanted`` topics of the broker's store, or all of them, unless they exist."""
    assert config.tiers.remote_log_storage_location is not None
    store = open_store(config.tiers.remote_log_storage_location)
    found: dict[str, list[tuple[int, bytes, StoredTopic]]] = defaultdict(list)
    objects = store.objects("")
    for each in objects:
        topic, _, rest = each.name.partition("/")
        topic_id, _, name = rest.partition("/")
        if name == TOPIC and (not wanted or topic in wanted):
            described = StoredTopic.decode(each.name, store.get(each.name))
            found[topic].append((each.modified_ms, bytes.fromhex(topic_id), described))
    missing = sorted(set(wanted) - found.keys())
    if missing:
        raise OpsError(f"the store does not have the topic {missing[0]}")
    if not found:
        raise OpsError("the store has no topics. Is its disk mounted, and the location right?")
    # Leader epochs have to go on after those in the records: consumers ignore a leader with a lower one.
    epochs = {
        (topic_id, index): max(segment.epoch for segment in segments)
        for _, topic_id, index, segments in stored_partitions(objects)
    }
    async with metadata_client(config) as zookeeper:
        racks = {}
        for text in await zookeeper.get_children(BROKERS):
            broker_id = int(text)
            znode = await zookeeper.get(broker_path(broker_id))
            racks[broker_id] = Registration.decode(broker_id, znode.data).rack
        for topic, versions in sorted(found.items()):
            # Of several topics with one name, the last one was not deleted.
            _, identity, described = max(versions, key=lambda version: version[0])
            if await zookeeper.exists(topic_path(topic)) is not None:
                reporter.info(f"{topic}: exists already")
                continue
            if not dry_run:
                await _create(zookeeper, topic, identity, described, racks, epochs)
            reporter.info(f"{topic}: {'would be ' if dry_run else ''}restored, partitions: {described.partitions}")


async def _create(
    zookeeper: client.Client,
    topic: str,
    topic_id: bytes,
    described: StoredTopic,
    racks: dict[int, str | None],
    epochs: Mapping[tuple[str, int], int],
) -> None:
    """Write the znodes of a topic that has existed for a while: then its leaders look for records in the store."""
    placed = place_replicas(racks, described.partitions, min(described.replicas, len(racks)), Random())
    await EntityConfigs(zookeeper, Clock()).write(f"topics/{topic}", described.config)
    assignment = TopicAssignment(topic_id, {index: PartitionAssignment(each) for index, each in enumerate(placed)})
    async with zookeeper.transaction() as transaction:
        transaction.create(topic_path(topic), assignment.encode())
        transaction.create(partitions_path(topic))
        for index, replicas in enumerate(placed):
            transaction.create(partition_path(topic, index))
            state = PartitionState(-1, max(epochs.get((topic_id.hex(), index), 0), 0), replicas, 0)
            transaction.create(state_path(topic, index), state.encode())
