"""Topic partitions, and the special positions in them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Iterable

LATEST: Final = -1
"""The timestamp in ListOffsets that stands for the offset of the next record."""
EARLIEST: Final = -2
"""The timestamp in ListOffsets that stands for the log start offset."""

PartitionKey: TypeAlias = tuple[Annotated[str, "C: KEY_TOPIC"], Annotated[int, "C: KEY_INDEX"]]
"""A :class:`TopicPartition` or the equal plain pair. Only for the broker's internals: all tools use the named type.

The broker and the C extension build such a key for each partition of a request. Building a named tuple calls Python
code and takes several times as long.
"""


class TopicPartition(NamedTuple):
    """One partition of a topic. It equals the plain pair, so either finds an entry of a dictionary."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Partition numbers grouped by topic, as requests have them."""
    topics: dict[str, list[int]] = {}
    for topic, partition in partitions:
        topics.setdefault(topic, []).append(partition)
    return topics
