"""How far a move is, by its checkpoints and state records."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import ClientError
from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.inventory import (
    describe_absent,
    describe_open,
    describe_unseen,
    find_hidden,
    is_glob,
    read_ends,
    read_settled_ends,
    read_topics,
)
from corral.kafka.copying.reading import ReadOptions, read_state, reading
from corral.kafka.copying.topic_settings import COPIED_BY
from corral.kafka.protocol.errors import ErrorCode
from corral.move.checkpoints.bindings import describe_conflict, read_conflicts
from corral.move.checkpoints.topic import copied_until_of, read_progress
from corral.move.copy.loop_prevention import LoopPrevention
from corral.move.late_copies import describe_late
from corral.move.losses import find_losses
from corral.move.opposite import READERS
from corral.move.own_losses import find_unbegun_losses
from corral.move.plan import describe_more_partitions
from corral.move.state import (
    UNPROVEN,
    describe_losses,
    history,
    kept_topics,
    patterns_in,
    reports_in,
    taken_topics,
    topics_of_move,
)
from corral.move.unchecked_schemas import describe_unchecked
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.inventory import Topic
    from corral.kafka.copying.move_state import Entries
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.checkpoints.ranges import OffsetMap
    from corral.move.state import Report

_COUNTED_OFFSETS: Final = 100_000
"""A larger lag is not counted, because counting reads the batches from the source."""

log = logging.getLogger("corral.move")


@dataclass(slots=True)
class TopicStatus:
    """The progress of one topic."""

    copied: int = 0
    lag: int = 0
    """The records that the target lacks."""
    is_exact: bool = True
    """Otherwise ``lag`` counts offsets, of which some may have no record."""
    rate: float = 0.0
    """Records a second."""


@dataclass(frozen=True, slots=True)
class Status:
    """A snapshot of a move. All methods raise ClientError, CopyError."""

    _source: CopyClient
    _target: CopyClient
    _name: str
    _given: Sequence[str] | None
    _state: Entries
    _read_ms: int
    topics: Mapping[str, Topic]

    @classmethod
    async def read(cls, source: CopyClient, target: CopyClient, name: str, patterns: Sequence[str] | None) -> Status:
        """Without ``patterns`` it has the topics that the runs of the move were given, and all before the first run."""
        state, read_ms = (await target.call(read_state)).entries, target.wall_ms()
        topics = await read_topics(source, patterns or ["*"])
        if patterns is None:
            topics = {topic: topics[topic] for topic in topics_of_move(state, name, list(topics))}
        return cls(source, target, name, patterns, state, read_ms, topics)

    @property
    def _patterns(self) -> Sequence[str]:
        return self._given or ["*"]

    @property
    def workers(self) -> list[Report]:
        """The reports of the workers that run."""
        return reports_in(self._state, self._name, self._read_ms)

    async def _read_checkpoints(self) -> dict[TopicPartition, int]:
        return copied_until_of(await read_progress(self._target, self._name))

    async def history(self) -> list[str]:
        """Warnings about what is lost, unreadable or not shown, and what earlier runs have left unfinished."""
        found = await find_losses(
            *(self._source, self._target, self._state, self._name, self._patterns),
            self._read_checkpoints,
            lambda: READERS.state(self._source),
        )
        found += await find_unbegun_losses(self._source, self._target, self._state, self.topics, READERS)
        return [
            *history(self._state, self._name, self.topics, self._patterns, self._read_ms),
            *(str(loss) for loss in found if loss.kind == UNPROVEN),
            *describe_losses(self._state, self._name, self._patterns, found),
            *await describe_unchecked(self._source, self._target, self._state, self.topics),
            *await self._describe_unshown(),
        ]

    async def _describe_unshown(self) -> list[str]:
        """A topic without a row must not look like one without a lag."""
        source, patterns = self._source, self._given or patterns_in(self._state, self._name) or ["*"]
        absent = {name for name in patterns if not is_glob(name)} - self.topics.keys()
        # A deleted topic of the move is among the losses, if it lacks records.
        named = absent if self._given else await find_hidden(source, absent - taken_topics(self._state))
        return [*describe_absent(source.address, named, self.topics), *await describe_unseen(source, patterns)]

    async def measure(self) -> tuple[dict[str, TopicStatus], list[str]]:
        """The progress of each topic, and what holds it up."""
        conflicts = await read_conflicts(self._source, self._target, self._name, self.topics)
        problems = {*conflicts.values(), *(problem for worker in self.workers for problem in worker.problems)}
        ends, hidden_offsets = await read_settled_ends(self._source, list(self.topics.values()), 0)
        maps = await read_progress(self._target, self._name)
        high_watermarks = await read_ends(self._source, self.topics.values(), committed=False)
        problems.update(describe_late(self._state, self._name, self.topics, copied_until_of(maps)))
        # After the checkpoints, so that these ends cover them.
        copies, copy_ends = await self._read_copies(self.topics.keys() - conflicts.keys())
        problems.update(
            describe_more_partitions(self.topics[topic], there)
            for topic, there in copies.items()
            if there.partitions > self.topics[topic].partitions
        )
        kept = kept_topics(self._state, self._name, maps)
        rows = {topic: TopicStatus() for topic in self.topics}
        behind = {}
        for partition, (first, end) in ends.items():
            row = rows[partition.topic]
            known = None if partition.topic in conflicts else maps.get(partition)
            if known is not None and known.copied_until > high_watermarks[partition][1]:
                problems.add(describe_conflict(partition.topic, f"the source has truncated {partition}"))
            row.copied += 0 if known is None else len(known)
            position = 0 if known is None else known.copied_until
            if known is not None and partition in copy_ends:
                problems.update(_describe_deleted(partition, known, first, copy_ends[partition][0]))
                if copies[partition.topic].all_settings.get(COPIED_BY):
                    # A copier that keeps offsets continues at the target's end.
                    position = min(position, copy_ends[partition][1])
                elif copy_ends[partition][1] < known.target_end and partition.topic not in kept:
                    problems.add(describe_conflict(partition.topic, f"the target has truncated {partition}"))
            behind[partition] = range(max(first, position), end)
            if hidden := hidden_offsets.get(partition):
                row.lag += len(hidden)
                row.is_exact = False
                if not behind[partition]:
                    problems.add(describe_open(partition, hidden))
        small = {partition: offsets for partition, offsets in behind.items() if 0 < len(offsets) <= _COUNTED_OFFSETS}
        records, rest = await self._count(small) if small else (Counter(), {})
        for partition, offsets in (behind | rest).items():
            rows[partition.topic].lag += records[partition] + len(offsets)
            rows[partition.topic].is_exact &= not offsets
        for worker in self.workers:
            for topic in worker.rates.keys() & rows.keys():
                rows[topic].rate += worker.rates[topic]
        return rows, sorted(problems)

    async def _read_copies(
        self, topics: Collection[str]
    ) -> tuple[Mapping[str, Topic], Mapping[TopicPartition, tuple[int, int]]]:
        """The target's topics and their offsets. The lag is known without them, so an ACL for them is not needed."""
        try:
            copies = await read_topics(self._target, topics)
            return copies, await read_ends(self._target, copies.values(), committed=False, or_deleted=True)
        except ClientError as error:
            if error.code != ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise
            log.warning("whether the target still has the copies is not known: %s", error)
            return {}, {}

    async def _count(
        self, offsets: Mapping[TopicPartition, range]
    ) -> tuple[Counter[TopicPartition], dict[TopicPartition, range]]:
        """The records that a run would copy from these offsets, and the offsets that there was no time for."""
        records: Counter[TopicPartition] = Counter()
        rest = dict(offsets)
        options = ReadOptions(
            until={partition: span.stop for partition, span in offsets.items()},
            loop_prevention=LoopPrevention(self._source, self._target, (await self._target.metadata()).cluster_id),
            keeps_offsets=True,
        )
        starts = {partition: span.start for partition, span in offsets.items()}
        with suppress(TimeoutError, ClientError, CopyError):
            async with asyncio.timeout(timeouts.query_s()), reading(self._source, starts, options) as reader:
                while any(rest.values()):
                    for chunk in await reader.next(timeouts.query_s()):
                        records[chunk.partition] += sum(batch.record_count for batch in chunk.batches)
                        rest[chunk.partition] = range(chunk.position, rest[chunk.partition].stop)
        return records, rest


def _describe_deleted(partition: TopicPartition, known: OffsetMap, first: int, first_copy: int) -> Iterator[str]:
    """A warning if the target has deleted copies before their originals, given the first offsets of both sides."""
    oldest = known.to_target(first)
    if oldest is not None and oldest < min(first_copy, known.target_end):
        yield (
            f"{partition}: the target has deleted its offsets below {first_copy}, with copies of records that the"
            " source still has. The lag does not count them"
        )
