"""Writes what the workers of a move say about themselves to the state records. All raise ClientError, CopyError."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.move.checkpoints.topic import write_state
from corral.move.state import ACCEPTED, COMPACTED, CREATING, ENDED, PATTERN, PROMOTED, STARTS, WORKER

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.state import Loss, Report, Spans

_PROBLEMS_MAX: Final = 100
"""In a report. It is one record, and thousands of partitions can fail for the same reason."""


async def write_report(target: CopyClient, move: str, worker: str, report: Report | None) -> None:
    """Store a report; None: the worker ends."""
    value: dict[str, Any] | None = None
    if report is not None:
        value = report._asdict() | {"at_ms": target.wall_ms()}
        if (more := len(report.problems) - _PROBLEMS_MAX) > 0:
            value["problems"] = [*report.problems[:_PROBLEMS_MAX], f"{more} more problems are in the log of {worker}"]
    await write_state(target, {(WORKER, move, worker): value})


async def write_patterns(
    target: CopyClient, move: str, patterns: Iterable[str], source_id: str | None, hidden: Container[str]
) -> None:
    """Store which topics of a cluster a run was given, after the starts of those that it has found.

    The ``hidden`` names get no cluster: such a topic may be there already, so it is not young when it shows up.
    """
    await write_state(target, {(PATTERN, move, each): True if each in hidden else source_id or "" for each in patterns})


async def write_starts(target: CopyClient, move: str, starts: Mapping[TopicPartition, int]) -> None:
    """Store where a move begins in all partitions of some topics, before it copies anything of them."""
    entries: dict[tuple[str, ...], list[int]] = {}
    for (topic, _), start in sorted(starts.items()):
        entries.setdefault((STARTS, move, topic), []).append(start)
    await write_state(target, entries)


async def write_creating(target: CopyClient, move: str, topics: Iterable[str]) -> None:
    """Store that a move is about to create these topics to keep offsets. For others, their time rules say that."""
    await write_state(target, {(CREATING, move, topic): True for topic in sorted(topics)})


async def write_ended(target: CopyClient, move: str, topics: Iterable[str], *, is_ended: bool = True) -> None:
    """Store whether a move is over for these topics, so that it loses nothing more of them."""
    await write_state(target, {(ENDED, move, topic): is_ended for topic in sorted(topics)})


async def write_promoted(target: CopyClient, move: str, topics: Iterable[str]) -> None:
    """Store that the target's own records of these topics get offsets behind all that the checkpoints cover."""
    await write_state(target, {(PROMOTED, move, topic): True for topic in sorted(topics)})


async def write_losses(target: CopyClient, move: str, losses: Iterable[Loss]) -> None:
    """Store losses, before a checkpoint passes over them."""
    await write_state(target, {loss.key(loss.kind, move): loss.offsets.stop for loss in losses})


async def withdraw_losses(target: CopyClient, move: str, losses: Iterable[Loss]) -> None:
    """Store that these records are not lost after all."""
    await write_state(target, {loss.key(kind, move): None for loss in losses for kind in (loss.kind, ACCEPTED)})


async def accept_losses(target: CopyClient, move: str, losses: Iterable[Loss]) -> None:
    """Store that the user goes on without these records."""
    await write_state(target, {loss.key(ACCEPTED, move): loss.offsets.stop for loss in losses})


async def write_outrun(target: CopyClient, move: str, copies: Mapping[TopicPartition, Spans]) -> None:
    """Store the copies whose tombstones compaction may have removed, before a checkpoint passes over its gaps."""
    await write_state(
        target,
        {(COMPACTED, move, topic, str(index)): spans.bounds for (topic, index), spans in copies.items()},
    )
