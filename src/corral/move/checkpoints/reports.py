"""Writes what the workers of a move say about themselves to the state records. All raise ClientError, MoveError."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

from corral.move.checkpoints.topic import write_state
from corral.move.state import ACCEPTED, COMPACTED, PATTERN, WORKER

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.client import MoveClient
    from corral.move.state import Loss, Report, Spans


async def write_report(target: MoveClient, move: str, worker: str, report: Report | None) -> None:
    """Store a report; None: the worker ends."""
    value: dict[str, Any] | None = None
    if report is not None:
        value = report._asdict() | {"at_ms": time.time_ns() // 1_000_000}
    await write_state(target, {(WORKER, move, worker): value})


async def write_patterns(target: MoveClient, move: str, patterns: Iterable[str]) -> None:
    """Store which topics a run was given."""
    await write_state(target, {(PATTERN, move, pattern): True for pattern in patterns})


async def write_losses(target: MoveClient, move: str, losses: Iterable[Loss]) -> None:
    """Store losses, before a checkpoint passes over them."""
    await write_state(target, {loss.key(loss.kind, move): loss.offsets.stop for loss in losses})


async def withdraw_losses(target: MoveClient, move: str, losses: Iterable[Loss]) -> None:
    """Store that these records are not lost after all."""
    await write_state(target, {loss.key(loss.kind, move): None for loss in losses})


async def accept_losses(target: MoveClient, move: str, losses: Iterable[Loss]) -> None:
    """Store that the user goes on without these records."""
    await write_state(target, {loss.key(ACCEPTED, move): loss.offsets.stop for loss in losses})


async def write_outrun(target: MoveClient, move: str, copies: Mapping[TopicPartition, Spans]) -> None:
    """Store the copies whose tombstones compaction may have removed, before a checkpoint passes over its gaps."""
    await write_state(
        target,
        {(COMPACTED, move, topic, str(index)): spans.bounds for (topic, index), spans in copies.items()},
    )
