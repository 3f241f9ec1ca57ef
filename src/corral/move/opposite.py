"""Finds the move in the opposite direction, if there is one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.admin.single_records import fetch_records
from corral.kafka.protocol.partitions import EARLIEST, LATEST
from corral.move.checkpoints.bindings import find_conflicts
from corral.move.checkpoints.topic import SLOTS, fetch_progress, read_state
from corral.move.client import MoveClient, with_client
from corral.move.copy.fetching import walk
from corral.move.copy.loop_prevention import LoopPrevention, moves_from
from corral.move.copy.reading import find_uncopied
from corral.move.state import STARTS, suspended_rules, topics_given_at
from corral.move.topic_settings import COPIED_BY

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.checkpoints.ranges import OffsetMap
    from corral.move.inventory import Topic


async def _fetch_opposite(
    source: MoveClient, target: MoveClient, *, keeping_offsets: bool = False
) -> dict[TopicPartition, OffsetMap]:
    """The checkpoints of moves from the target to the source, unless one of their topics was deleted since then."""
    maps: dict[TopicPartition, OffsetMap] = {}
    for name in sorted(await moves_from(source, (await target.metadata()).cluster_id, keeping_offsets=keeping_offsets)):
        copied = await fetch_progress(source, name, range(SLOTS), settled=True)
        replaced = await find_conflicts(target, source, name, {topic for topic, _ in copied}, {})
        maps |= {partition: known for partition, known in copied.items() if partition.topic not in replaced}
    return maps


async def fetch_copied_ends(source: MoveClient, target: MoveClient) -> dict[TopicPartition, int]:
    """Where the records of the source begin that are not copies, in topics that were copied with their offsets.

    The same move may have made ordinary copies later, with the source's own records before them. Those copies name
    their producer. Raises ClientError, MoveError.
    """
    loop_prevention = LoopPrevention(source, target, (await target.metadata()).cluster_id)
    ends: dict[TopicPartition, int] = {}
    for partition, known in (await _fetch_opposite(source, target, keeping_offsets=True)).items():
        for span in known.kept_spans():
            # After a gap come ordinary copies whose offsets match by chance, or an earlier release has lost records.
            is_next = span.start <= ends.get(partition, span.start)
            if is_next or await find_uncopied(source.properties, loop_prevention, partition, span) is not None:
                ends[partition] = max(ends.get(partition, 0), span.stop)
    if not ends:
        return ends
    state, _ = await read_state(source)
    # The first release has stored neither starts nor the ids of topics.
    older = {topic for topic, _ in ends} - {key[2] for key in state if key[0] == STARTS}
    recreated = await find_created(target, source, older)
    for each in [each for each in ends if each.topic in older]:
        ends[each] = 0 if each.topic in recreated else await _find_own_start(source, target, each, ends[each])
    return ends


async def _find_own_start(source: MoveClient, target: MoveClient, partition: TopicPartition, end: int) -> int:
    """Where the source's own records begin, for copies up to ``end`` that the first release may have promoted.

    It has left out the offsets of the last markers and aborted records, so own records got those.
    """
    for client in (source, target):
        (topic,) = (await client.metadata([partition.topic])).topics
        if partition.partition >= len(topic.partitions):
            return 0
    if await target.offset(partition, LATEST) < end:
        # The log with the originals was deleted, so the copies must come back, too.
        return 0
    start, first = min(end, await source.offset(partition, LATEST)), await target.offset(partition, EARLIEST)
    while start > first and await _is_hidden(target, partition, start - 1):
        start -= 1
    return start


async def _is_hidden(client: MoveClient, partition: TopicPartition, offset: int) -> bool:
    """Whether an offset has a marker or an aborted record. One that compaction has removed proves nothing."""
    if [each async for each in walk(client, *partition, offset, offset + 1)]:
        return False
    return any(each.offset == offset for each in await fetch_records(client, partition, offset))


async def find_unpromoted(source: MoveClient, target: MoveClient, topics: Iterable[Topic]) -> set[str]:
    """The topics of the source that can only get copies from the target, with their offsets.

    Such copies name no producer, so only their final end tells them from other records. Raises ClientError, MoveError.
    """
    copies = [topic.name for topic in topics if topic.all_settings.get(COPIED_BY)]
    if not copies:
        return set()
    state, _ = await read_state(source)
    found: set[str] = set()
    for name, given in topics_given_at(state, copies, (await target.metadata()).cluster_id).items():
        found |= {*given} - (await find_conflicts(target, source, name, given, {})).keys()
    return found


async def find_created(source: MoveClient, target: MoveClient, topics: Collection[str]) -> set[str]:
    """Those of the source's topics that a move from the target has created. Raises ClientError, MoveError."""
    if not topics:
        return set()
    state, _ = await read_state(source)
    moves = topics_given_at(state, topics, (await target.metadata()).cluster_id)
    return {topic for name, given in moves.items() for topic in suspended_rules(state, name).keys() & given}


def read_opposite(source: ClientProperties, target: ClientProperties) -> dict[TopicPartition, OffsetMap]:
    """What was copied from the target to the source. Raises ClientError, MoveError."""

    async def read(here: MoveClient) -> dict[TopicPartition, OffsetMap]:
        async with MoveClient(target) as there:
            return await _fetch_opposite(here, there)

    return with_client(source, read)
