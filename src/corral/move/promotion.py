"""Turns topics that were copied with their offsets into ordinary ones."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import ClientError
from corral.kafka.copying.client import CLIENT_ID
from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.inventory import change_settings, read_ends, read_topics
from corral.kafka.copying.reading import find_other, read_state
from corral.kafka.copying.topic_settings import COPIED_BY
from corral.move.checkpoints.bindings import read_conflicts
from corral.move.checkpoints.reports import write_ended, write_promoted
from corral.move.checkpoints.topic import copied_until_of, read_progress
from corral.move.copy.same_offsets import extend_to, write_checkpoints
from corral.move.promotion_decisions import (
    Move,
    Observed,
    Source,
    check_moves,
    decide,
    final_checkpoints,
    uncopied_offsets,
)
from corral.move.state import begun_topics, moves_with, starts_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.inventory import Topic
    from corral.kafka.protocol.partitions import TopicPartition


_HELD_BACK: Final = f"{CLIENT_ID}-promotion"
"""The only client that may write while the ends are compared. So no copier writes meanwhile."""
_KNOWN_S: Final = 1.0
"""All brokers know a changed setting after this time, and the lease of each copier has ended."""


async def promote_topics(
    source: CopyClient, target: CopyClient, move: str, patterns: Sequence[str], *, force: bool
) -> list[str]:
    """Let all producers write to the topics that match. Returns their names.

    If records are missing, nothing changes, unless it is forced. Raises ClientError, CopyError.
    """
    there = await read_topics(target, patterns)
    copies = {name: topic for name, topic in there.items() if topic.all_settings.get(COPIED_BY)}
    if not copies:
        return []
    state = (await target.call(read_state)).entries
    moves = []
    for name, topics in moves_with(state, move, copies).items():
        conflicts = {} if force else await read_conflicts(source, target, name, topics)
        moves.append(Move(name, topics, copied_until_of(await read_progress(target, name)), conflicts.values()))
    if not force:
        check_moves(state, moves)
    try:
        await _admit(target, copies, _HELD_BACK)
        await asyncio.sleep(_KNOWN_S)
        # A run may have added partitions meanwhile.
        copies |= await read_topics(target, copies)
        source_ends = None if force else await _read_source(source, copies)
        observed = Observed(state, moves, await read_ends(target, copies.values()), source_ends)
        ends = decide(observed, await _search(source, uncopied_offsets(observed)))
        await _complete_copies(target, observed, copies, ends)
    except (ClientError, CopyError, asyncio.CancelledError):
        await _admit(target, copies, CLIENT_ID)
        raise
    await _admit(target, copies, None)
    if not force:
        for ended in moves:
            await target.call(partial(write_ended, move=ended.name, topics=ended.topics))
    return sorted(copies)


async def _admit(target: CopyClient, topics: Iterable[str], client_id: str | None) -> None:
    """Let only this client write to the topics; None: all clients."""
    for topic in topics:
        await change_settings(target, topic, {COPIED_BY: client_id})


async def _read_source(source: CopyClient, names: Iterable[str]) -> Source:
    topics = (await read_topics(source, names)).values()
    written = await read_ends(source, topics, committed=False)
    return Source(await read_ends(source, topics), written)


async def _search(source: CopyClient, offsets: Mapping[TopicPartition, range]) -> list[TopicPartition]:
    """The partitions that have a committed record among these offsets."""
    return [
        partition
        for partition, span in offsets.items()
        if await find_other(source, partition, span.start, span.stop, lambda _: False) is not None
    ]


async def _complete_copies(
    target: CopyClient, observed: Observed, copies: Mapping[str, Topic], ends: Mapping[TopicPartition, int]
) -> None:
    """Bring logs and checkpoints to their ends. A run may have ended between copies and their checkpoint."""
    async with target.another() as client:
        await client.call(partial(_extend, ends))
    for move in observed.moves:
        begun = begun_topics(observed.state, move.name) & {*move.topics}
        maps = await read_progress(target, move.name, settled=True)
        extended = await read_ends(target, [copies[topic] for topic in sorted(begun)])
        copied = final_checkpoints(maps, starts_in(observed.state, move.name), extended)
        await target.call(partial(write_checkpoints, move=move.name, copied=copied))
        await target.call(partial(write_promoted, move=move.name, topics=begun))


async def _extend(ends: Mapping[TopicPartition, int], target: CopyClient) -> None:
    """The target's producers must begin behind all offsets of the source, also those without a record."""
    target.client_id = _HELD_BACK
    for partition, end in ends.items():
        await extend_to(target, partition, end)
