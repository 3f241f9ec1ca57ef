"""Binds the checkpoints of a move to the identities of both topics, because offsets mean nothing in another log."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.admin.identity import Identity, fetch_identities
from corral.kafka.protocol.partitions import EARLIEST, LATEST, TopicPartition
from corral.move.checkpoints.topic import SLOTS, fetch_progress, read_state, write_state
from corral.move.client import MoveClient, with_client
from corral.move.copy.fetching import walk
from corral.move.copy.loop_prevention import moves_from
from corral.move.state import BINDING, Binding, binding_of

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from corral.kafka.client.properties import ClientProperties
    from corral.move.checkpoints.ranges import OffsetMap


async def _read_bindings(target: MoveClient, move: str, topics: Collection[str]) -> dict[str, Binding]:
    state, _ = await read_state(target)
    return {topic: binding for topic in topics if (binding := binding_of(state, move, topic))}


async def bind(source: MoveClient, target: MoveClient, move: str, topics: Collection[str]) -> dict[str, Identity]:
    """Store the identities of topics that have none yet. Returns those at the source. Raises ClientError, MoveError."""
    bindings = await _read_bindings(target, move, topics)
    new = [topic for topic in topics if topic not in bindings]
    if new:
        ours, theirs = await fetch_identities(source, new), await fetch_identities(target, new)
        added = {topic: Binding(ours[topic], theirs[topic]) for topic in ours.keys() & theirs.keys()}
        state = {(BINDING, move, topic): binding._asdict() for topic, binding in added.items()}
        await write_state(target, dict(state.items()))
        bindings |= added
    return {topic: binding.source for topic, binding in bindings.items()}


async def find_conflicts(
    source: MoveClient,
    target: MoveClient,
    move: str,
    topics: Collection[str],
    maps: Mapping[TopicPartition, OffsetMap],
) -> dict[str, str]:
    """A message for each topic of the source whose checkpoints belong to another log. Raises ClientError, MoveError.

    Where ids are not known, the checkpoints in ``maps`` are compared with both logs instead.
    """
    bindings = await _read_bindings(target, move, topics)
    begun = (bindings.keys() | {topic for topic, _ in maps}) & set(topics)
    if not begun:
        return {}
    ours, theirs = await fetch_identities(source, begun), await fetch_identities(target, begun)
    unknown = Binding()
    reasons: dict[str, str | None] = {}
    for topic in begun:
        before = bindings.get(topic, unknown)
        reasons[topic] = before.source.conflict(ours.get(topic), source.address) or before.target.conflict(
            theirs.get(topic), target.address
        )
    for partition, copied in maps.items():
        topic = partition.topic
        if topic in begun and not reasons[topic] and not all(side.topic_id for side in bindings.get(topic, unknown)):
            keeps_offsets = move in await moves_from(target, ours[topic].cluster_id, keeping_offsets=True)
            reasons[topic] = await _contradiction(source, target, partition, copied, keeps_offsets=keeps_offsets)
    return {
        topic: f"{topic} cannot continue from its checkpoints: {reason}. To copy it from the beginning, make sure that"
        " the target does not have the old copy, and begin another move with --name"
        for topic, reason in sorted(reasons.items())
        if reason
    }


async def _contradiction(
    source: MoveClient, target: MoveClient, partition: TopicPartition, copied: OffsetMap, *, keeps_offsets: bool
) -> str | None:
    """Why the logs cannot be those that a checkpoint was written for; None if they can."""
    # With kept offsets the checkpoint also counts offsets without records, which the target does not get.
    sides = (
        (source, copied.source_end, copied.copied_until),
        (target, copied.target_end, 0 if keeps_offsets else copied.target_end),
    )
    last = []
    for client, after, least_end in sides:
        if not await client.current_leaders([partition]):
            return f"{client.address} has no leader for partition {partition.partition}"
        first, end = await client.offset(partition, EARLIEST), await client.offset(partition, LATEST)
        if end < least_end:
            return f"partition {partition.partition} has fewer records at {client.address} than were copied"
        if first < after <= end:
            last += [(record.key, record.value) async for _, record in walk(client, *partition, after - 1, after)]
    if len(set(last)) > 1:
        return f"the last record that was copied of partition {partition.partition} differs between the clusters"
    return None


def read_conflicts(
    source: ClientProperties, target: ClientProperties, move: str, topics: Collection[str]
) -> dict[str, str]:
    """:func:`find_conflicts` for blocking code."""

    async def read(client: MoveClient) -> dict[str, str]:
        async with MoveClient(source) as source_client:
            return await find_conflicts(
                source_client, client, move, topics, await fetch_progress(client, move, range(SLOTS))
            )

    return with_client(target, read)
