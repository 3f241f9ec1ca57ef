"""The results of a comparison: equal, differs, or not compared. Only the first is a success."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.protocol.partitions import TopicPartition


class Verdict(enum.StrEnum):
    """How a comparison has ended."""

    EQUAL = "equal"
    DIFFERS = "differs"
    NOT_COMPARED = "not compared"

    @classmethod
    def worst(cls, verdicts: Iterable[Verdict]) -> Verdict:
        """The verdict on a whole. Without any part, nothing was compared."""
        found = set(verdicts)
        return next((each for each in (cls.DIFFERS, cls.NOT_COMPARED, cls.EQUAL) if each in found), cls.NOT_COMPARED)


class DifferenceError(Exception):
    """Consumers would not get the same from all replicas, or would get a damaged or aborted record."""

    def __init__(self, offset: int, reason: str, key: bytes | None = None) -> None:
        super().__init__(reason)
        self.offset = offset
        self.key = key


class NotComparableError(Exception):
    """Another attempt would not compare the partition either."""


class MovedError(Exception):
    """The log has changed under the reader, or is about to, so the comparison must begin again."""


class UnreadableError(Exception):
    """One replica cannot be read now."""

    def __init__(self, broker: int, reason: str) -> None:
        super().__init__(reason)
        self.broker = broker


class PartitionResult(NamedTuple):
    """The verdict on one partition."""

    partition: TopicPartition
    verdict: Verdict
    replicas: tuple[int, ...] = ()
    """The brokers that were read."""
    offsets: range | None = None
    """What was found equal on these brokers."""
    reason: str | None = None
    offset: int | None = None
    """Of the first difference."""
    key: bytes | None = None

    def to_json(self) -> dict[str, Any]:
        """An item of ``partitions`` in the output."""
        return {
            "topic": self.partition.topic,
            "partition": self.partition.partition,
            "verdict": self.verdict.value,
            "replicas": list(self.replicas),
            "start": None if self.offsets is None else self.offsets.start,
            "end": None if self.offsets is None else self.offsets.stop,
            "reason": self.reason,
            "offset": self.offset,
            "key": None if self.key is None else self.key.decode(errors="backslashreplace"),
        }


class EnsembleResult(NamedTuple):
    """The verdict on the trees of an ensemble's members."""

    verdict: Verdict
    members: tuple[str, ...] = ()
    """The client addresses of the members that were read."""
    znodes: int = 0
    reason: str | None = None
    path: str | None = None
    """Of the first difference."""

    def to_json(self) -> dict[str, Any]:
        """``ensemble`` in the output."""
        return {**self._asdict(), "verdict": self.verdict.value, "members": list(self.members)}


def name_brokers(ids: Iterable[int]) -> str:
    """Some brokers, for a message."""
    numbers = [str(each) for each in sorted(ids)]
    return f"broker{'' if len(numbers) == 1 else 's'} {', '.join(numbers)}"
