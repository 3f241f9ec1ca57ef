"""Binds the checkpoints of a move to the identities of both topics, because offsets mean nothing in another log."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from corral.kafka.admin.identity import Identity
from corral.kafka.client.errors import ClientError, UnavailableError
from corral.kafka.client.reading.cursor import STORE_ERRORS
from corral.kafka.client.reading.walking import walk
from corral.kafka.copying.inventory import read_identities
from corral.kafka.copying.reading import read_state
from corral.kafka.protocol.partitions import EARLIEST, LATEST, TopicPartition
from corral.move.checkpoints.topic import SLOTS, fetch_progress, write_state
from corral.move.copy.loop_prevention import moves_from
from corral.move.state import BINDING, Binding, binding_of
from corral.system import timeouts
from corral.system.settings.registry import DEFAULT_TOPIC as SCHEMAS_TOPIC

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from corral.kafka.copying.client import CopyClient
    from corral.move.checkpoints.ranges import OffsetMap


log = logging.getLogger("corral.move")


async def _read_bindings(target: CopyClient, move: str, topics: Collection[str]) -> dict[str, Binding]:
    state, _ = await read_state(target)
    return {topic: binding for topic in topics if (binding := binding_of(state, move, topic))}


async def bind(target: CopyClient, move: str, topics: Mapping[str, Identity]) -> dict[str, Identity]:
    """Store the identities of topics that have none yet. Returns those at the source. Raises ClientError, CopyError."""
    bindings = await _read_bindings(target, move, topics)
    new = [topic for topic in topics if topic not in bindings]
    if new:
        theirs = await read_identities(target, new)
        if absent := sorted({*new} - theirs.keys()):
            raise UnavailableError(f"{target.address} does not have the topic {absent[0]} yet")
        added = {topic: Binding(topics[topic], theirs[topic]) for topic in new}
        state = {(BINDING, move, topic): binding._asdict() for topic, binding in added.items()}
        await write_state(target, dict(state.items()))
        bindings |= added
    return {topic: binding.source for topic, binding in bindings.items()}


async def find_conflicts(
    source: CopyClient,
    target: CopyClient,
    move: str,
    topics: Collection[str],
    maps: Mapping[TopicPartition, OffsetMap],
) -> dict[str, str]:
    """A message for each topic of the source whose checkpoints belong to another log. Raises ClientError, CopyError.

    Where ids are not known, the checkpoints in ``maps`` are compared with both logs instead.
    """
    bindings = await _read_bindings(target, move, topics)
    begun = (bindings.keys() | {topic for topic, _ in maps}) & set(topics)
    if not begun:
        return {}
    ours, theirs = await read_identities(source, begun), await read_identities(target, begun)
    unknown = Binding()
    reasons: dict[str, str | None] = {}
    for topic in begun:
        before = bindings.get(topic, unknown)
        reasons[topic] = before.source.conflict(ours.get(topic), source.address) or before.target.conflict(
            theirs.get(topic), target.address
        )
    unbound = {topic for topic in begun if not all(side.topic_id for side in bindings.get(topic, unknown))}
    doubtful = {each: copied for each, copied in maps.items() if each.topic in unbound and not reasons[each.topic]}
    found = await find_contradictions(source, target, move, doubtful, has_timeout=False)
    reasons |= {partition.topic: reason for partition, reason in found.items()}
    return {topic: describe_conflict(topic, reason) for topic, reason in sorted(reasons.items()) if reason}


def describe_conflict(topic: str, reason: str) -> str:
    """A message with the next step."""
    if topic == SCHEMAS_TOPIC:
        return (
            f"{topic} cannot continue from its checkpoints: {reason}. Leave it out with --topic, and let"
            " --register-schemas add the schemas that the other topics use"
        )
    return (
        f"{topic} cannot continue from its checkpoints: {reason}. To copy it from the beginning, make sure that"
        " the target does not have the old copy, and begin another move with --name"
    )


async def find_contradictions(
    source: CopyClient,
    target: CopyClient,
    move: str,
    maps: Mapping[TopicPartition, OffsetMap],
    *,
    has_timeout: bool = True,
) -> dict[TopicPartition, str]:
    """Why a log cannot be the one that its checkpoint was written for. Raises ClientError, CopyError.

    A log can lose its end and keep its id: after an unclean election, or with a disk from a snapshot. Then other
    records get the same offsets. The timeout is for reading the last copied records, which may be in a slow remote log.
    """
    if not maps:
        return {}
    keeps_offsets = move in await moves_from(target, (await source.metadata()).cluster_id, keeping_offsets=True)
    reasons = {}
    readable = dict(maps)
    for client in (source, target):
        counts = {
            topic.name: len(topic.partitions) for topic in (await client.metadata(each.topic for each in maps)).topics
        }
        for topic, index in maps:
            if 0 < counts.get(topic, 0) <= index:
                reasons[TopicPartition(topic, index)] = f"{client.address} has no partition {index}"
        asked = maps.keys() - reasons.keys()
        firsts, ends = await client.offsets(asked, EARLIEST), await client.offsets(asked, LATEST)
        for partition in asked:
            copied = maps[partition]
            after = copied.source_end if client is source else copied.target_end
            # With kept offsets, the copier continues at the target's end, wherever that is.
            if ends[partition] < (copied.copied_until if client is source else 0 if keeps_offsets else after):
                reasons[partition] = (
                    f"partition {partition.partition} has fewer records at {client.address} than were copied"
                )
            if not firsts[partition] < after <= ends[partition]:
                readable.pop(partition, None)
    try:
        async with asyncio.timeout(timeouts.request_s() if has_timeout else None):
            for partition in sorted(readable.keys() - reasons.keys()):
                if await _has_other_last(source, target, partition, maps[partition]):
                    reasons[partition] = (
                        f"the last record that was copied of partition {partition.partition} differs between the"
                        " clusters"
                    )
    except TimeoutError:
        log.warning(
            "not all of the last copied records could be compared in time;"
            " `corral move verify --from OLD --to NEW --name NAME` compares them"
        )
    return reasons


async def _has_other_last(source: CopyClient, target: CopyClient, partition: TopicPartition, copied: OffsetMap) -> bool:
    try:
        last = {
            (record.key, record.value)
            for client, after in ((source, copied.source_end), (target, copied.target_end))
            async for _, record in walk(client, *partition, after - 1, after)
        }
    except ClientError as error:
        if error.code not in STORE_ERRORS:
            raise
        # New records are on the broker's disk, and can be copied while its remote store fails.
        log.warning(
            "the last copied record is not compared: %s;"
            " `corral move verify --from OLD --to NEW --name NAME` compares it",
            error,
        )
        return False
    return len(last) > 1


async def read_conflicts(source: CopyClient, target: CopyClient, move: str, topics: Collection[str]) -> dict[str, str]:
    """:func:`find_conflicts` with the present checkpoints, and with retries."""

    async def read(client: CopyClient) -> dict[str, str]:
        return await find_conflicts(source, client, move, topics, await fetch_progress(client, move, range(SLOTS)))

    return await target.call(read)
