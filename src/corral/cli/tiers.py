"""``corral tiers``: look at old segments in their store, and make topics of them in another cluster."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import click

from corral import client
from corral.cli.messaging.output import dry_run_option, json_option, print_rows
from corral.kafka.controller.placement import PlacementError, place_replicas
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
from corral.kafka.server.config import ConfigError, read
from corral.kafka.tiers.contents import TOPIC, StoredTopic, read_names
from corral.kafka.tiers.marker import write_marker
from corral.kafka.tiers.stores import StoreError, check_location, open_store
from corral.system.clock import Clock

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from corral.kafka.server.config import BrokerConfig
    from corral.kafka.tiers.contents import StoredSegment
    from corral.kafka.tiers.stores import StoredObject

_COLUMNS = ("TOPIC", "ID", "PARTITION", "FIRST OFFSET", "END OFFSET", "SEGMENTS", "BYTES")


@click.group()
def tiers() -> None:
    """Old segments of topics in a folder or an object store."""


@tiers.command("list")
@click.argument("location")
@json_option
def list_(location: str, as_json: bool) -> None:
    """Print what a store has: LOCATION is file:///FOLDER or s3://BUCKET/PREFIX. No broker is needed."""
    try:
        check_location(location)
        rows = [
            (
                topic,
                topic_id,
                partition,
                segments[0].first_offset,
                max(each.end_offset for each in segments),
                len(segments),
                sum(each.size for each in segments),
            )
            for topic, topic_id, partition, segments in _partitions(open_store(location).objects(""))
        ]
    except (ValueError, StoreError) as error:
        raise click.ClickException(str(error)) from None
    print_rows(_COLUMNS, rows, as_json=as_json)


@tiers.command()
@click.argument("location")
def init(location: str) -> None:
    """Declare a store complete as it is now, so that brokers use it although its marker is lost.

    Brokers mark a new store by themselves. Run this only if the old segments are lost for good, or to change to an
    empty store: consumers then skip the records that are missing.
    """
    try:
        check_location(location)
        write_marker(open_store(location))
    except (ValueError, StoreError) as error:
        raise click.ClickException(str(error)) from None
    click.echo(f"{location} is marked as a store.")


def _partitions(stored: Iterable[StoredObject]) -> Iterator[tuple[str, str, int, Sequence[StoredSegment]]]:
    folders = defaultdict(list)
    for each in stored:
        parts = each.name.split("/")
        if len(parts) == 4 and parts[2].isdecimal():
            folders[parts[0], parts[1], int(parts[2])].append(each)
    for (topic, topic_id, partition), objects in sorted(folders.items()):
        segments = read_names(f"{topic}/{topic_id}/{partition}/", objects).segments
        if segments:
            yield topic, topic_id, partition, segments


@tiers.command()
@click.argument("properties", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("topics", nargs=-1, metavar="[TOPIC]…")
@dry_run_option
def restore(properties: Path, topics: tuple[str, ...], dry_run: bool) -> None:
    """Create the topics of a store again in a cluster that does not have them.

    PROPERTIES is the server.properties of a broker of the cluster, which must be running. The topics get their old ids,
    settings and records, with the same offsets. Records that were not in the store are lost.
    """
    try:
        config = read(properties).config
    except ConfigError as error:
        raise click.ClickException(str(error)) from None
    if not config.tiers.remote_log_storage_system_enable:
        raise click.ClickException(f"{properties}: the broker has no tiered storage")
    try:
        asyncio.run(_restore(config, topics, is_trial=dry_run))
    except (StoreError, PlacementError, client.KeeperError, OSError) as error:
        raise click.ClickException(str(error)) from None


async def _restore(config: BrokerConfig, wanted: Sequence[str], *, is_trial: bool) -> None:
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
        raise click.ClickException(f"the store does not have the topic {missing[0]}")
    if not found:
        raise click.ClickException("the store has no topics. Is its disk mounted, and the location right?")
    # Leader epochs have to go on after those in the records: consumers ignore a leader with a lower one.
    epochs = {
        (topic_id, index): max(segment.epoch for segment in segments)
        for _, topic_id, index, segments in _partitions(objects)
    }
    properties = config.zookeeper_client.properties(config.texts)
    async with client.connect(config.zookeeper.zookeeper_connect, properties=properties) as zookeeper:
        racks = {}
        for text in await zookeeper.get_children(BROKERS):
            broker_id = int(text)
            znode = await zookeeper.get(broker_path(broker_id))
            racks[broker_id] = Registration.decode(broker_id, znode.data).rack
        for topic, versions in sorted(found.items()):
            # Of several topics with one name, the last one was not deleted.
            _, identity, described = max(versions, key=lambda version: version[0])
            if await zookeeper.exists(topic_path(topic)) is not None:
                click.echo(f"{topic}: exists already")
                continue
            if not is_trial:
                await _create(zookeeper, topic, identity, described, racks, epochs)
            click.echo(f"{topic}: {'would be ' if is_trial else ''}restored, partitions: {described.partitions}")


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
