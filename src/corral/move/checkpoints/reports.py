"""What the workers of a move say about themselves, in the state records of the progress topic."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.protocol.partitions import TopicPartition
from corral.move.checkpoints.topic import state_of, write_state

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.move.client import MoveClient


REPORT_S: Final = 5.0
"""How often a worker reports."""
_SILENT_S: Final = 4 * REPORT_S
"""A worker without a report for this long does not run any more."""
_WORKER: Final = "worker"
_LOSS: Final = "loss"
_PATTERN: Final = "pattern"


class Report(NamedTuple):
    """How a worker is."""

    slots: Sequence[int]
    rates: Mapping[str, float]
    """Records a second, by topic."""
    problems: Sequence[str]
    patterns: Sequence[str]
    """The topics that it copies, as names or patterns."""


async def write_report(target: MoveClient, move: str, worker: str, report: Report | None) -> None:
    """Store a report; None: the worker ends. Raises ClientError, MoveError."""
    value: dict[str, Any] | None = None
    if report is not None:
        value = report._asdict() | {"at_ms": time.time_ns() // 1_000_000}
    await write_state(target, {(_WORKER, move, worker): value})


def reports_in(state: Mapping[tuple[str, ...], Any], move: str) -> list[Report]:
    """The reports of workers that run."""
    since_ms = time.time_ns() // 1_000_000 - _SILENT_S * 1000
    return [
        Report(value["slots"], value["rates"], value["problems"], value.get("patterns", ()))
        for value in state_of(state, _WORKER, move).values()
        if value["at_ms"] >= since_ms
    ]


async def write_patterns(target: MoveClient, move: str, patterns: Iterable[str]) -> None:
    """Store which topics a run was given. Raises ClientError, MoveError."""
    await write_state(target, {(_PATTERN, move, pattern): True for pattern in patterns})


def patterns_in(state: Mapping[tuple[str, ...], Any], move: str) -> list[str]:
    """The names and patterns of topics that the runs of a move were given."""
    return [pattern for (pattern,) in state_of(state, _PATTERN, move)]


class Loss(NamedTuple):
    """Offsets that the source deleted before they were copied."""

    partition: TopicPartition
    offsets: range

    def __str__(self) -> str:
        span = f"{self.offsets[0]} to {self.offsets[-1]}"
        return f"{self.partition}: the source deleted offsets {span} before they were copied"


async def write_losses(target: MoveClient, move: str, losses: Iterable[Loss]) -> None:
    """Store losses, before a checkpoint passes over them. Raises ClientError, MoveError."""
    await write_state(
        target, {(_LOSS, move, topic, str(index), str(span.start)): span.stop for (topic, index), span in losses}
    )


def losses_in(state: Mapping[tuple[str, ...], Any], move: str) -> list[Loss]:
    """The losses of all runs of a move."""
    return [
        Loss(TopicPartition(topic, int(partition)), range(int(start), stop))
        for (topic, partition, start), stop in state_of(state, _LOSS, move).items()
    ]
