"""Whether topics that kept their offsets may be promoted, and where their partitions must end. This has no I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.copying.errors import CopyError
from corral.move.checkpoints.ranges import OffsetMap
from corral.move.losses import positions_of
from corral.move.state import describe_losses, starts_in

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from corral.kafka.copying.move_state import Entries
    from corral.kafka.protocol.partitions import TopicPartition

    Ends = Mapping[TopicPartition, tuple[int, int]]


class Move(NamedTuple):
    """A move that may have copied some of the topics."""

    name: str
    topics: Collection[str]
    copied_until: Mapping[TopicPartition, int]
    conflicts: Collection[str] = ()


class Source(NamedTuple):
    """The first and the next offset of each partition at the source."""

    committed: Ends
    written: Ends


@dataclass(frozen=True, slots=True)
class Observed:
    """Both clusters, while copiers are held back."""

    state: Entries
    moves: Sequence[Move]
    target: Ends
    source: Source | None
    """None if the promotion is forced, because the source may be lost."""


def check_moves(state: Entries, moves: Iterable[Move]) -> None:
    """Raise CopyError if checkpoints belong to another log, or the user has not accepted a loss."""
    for move in moves:
        if errors := move.conflicts or describe_losses(state, move.name, move.topics):
            raise CopyError("; ".join(errors))


def uncopied_offsets(observed: Observed) -> dict[TopicPartition, range]:
    """The offsets to search for records at the source. They may have only markers and aborted records."""
    return {
        partition: offsets
        for partition, (first, end) in (observed.source.committed.items() if observed.source else ())
        if (offsets := range(max(first, observed.target.get(partition, (0, 0))[1]), end))
    }


def decide(observed: Observed, with_records: Collection[TopicPartition]) -> dict[TopicPartition, int]:
    """The offset at which the target's producers begin in each partition. Raises CopyError if records may be missing.

    ``with_records`` has the partitions with a record among their :func:`uncopied_offsets`.
    """
    ends = positions = _positions(observed)
    if source := observed.source:
        _check_source(observed, source)
        # A partition that was added after a run had seen its topic counts from offset 0.
        seen = {topic for move in observed.moves for topic, _ in starts_in(observed.state, move.name)}
        missing = {partition.topic for partition in with_records}
        for partition, (first, end) in source.committed.items():
            _, copied = observed.target.get(partition, (0, 0))
            position = positions.get(partition, 0 if partition.topic in seen else first)
            if end < source.written[partition][1] or first > max(copied, position):
                missing.add(partition.topic)
        if missing:
            raise CopyError(
                f"the target lacks records of {', '.join(sorted(missing))}: stop the producers, and let `run` copy"
                " until `status` shows no lag"
            )
        ends = {partition: end for partition, (_, end) in source.committed.items()}
    return {partition: end for partition, end in ends.items() if partition in observed.target}


def _positions(observed: Observed) -> dict[TopicPartition, int]:
    positions: dict[TopicPartition, int] = {}
    for move in observed.moves:
        for partition, position in positions_of(observed.state, move.name, move.copied_until).items():
            if partition.topic in move.topics:
                positions[partition] = max(position, positions.get(partition, 0))
    return positions


def _check_source(observed: Observed, source: Source) -> None:
    """Raise CopyError if the source's ends prove nothing about the copies."""
    absent = {topic for topic, _ in observed.target} - {topic for topic, _ in source.written}
    reasons = [f"the source has no topic {topic}, or hides it from this user" for topic in sorted(absent)]
    reasons += [
        f"{partition} ends at offset {end} at the source, before its copy: the log was truncated"
        for partition, (_, end) in source.written.items()
        if end < observed.target.get(partition, (0, 0))[1]
    ]
    if reasons:
        raise CopyError(f"{'; '.join(reasons)}. Records may be missing; --force promotes what was copied")


def final_checkpoints(
    maps: Mapping[TopicPartition, OffsetMap], starts: Mapping[TopicPartition, int], target: Ends
) -> dict[TopicPartition, range]:
    """The copies in partitions whose checkpoint is behind. Once producers write, only that tells what is a copy."""
    copied = {}
    for partition, (first, end) in target.items():
        known = maps.get(partition, OffsetMap())
        # An empty partition may be one that the source lacks, and a checkpoint of it would contradict the source.
        if max(known.copied_until, 0) < end:
            spans = known.kept_spans()
            copied[partition] = range(spans[-1].start if spans else starts.get(partition, first), end)
    return copied
