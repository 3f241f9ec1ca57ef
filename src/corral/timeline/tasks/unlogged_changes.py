"""Finds the replicator's notices that a table has changed without change records, as by TRUNCATE or a cascade."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from corral.kafka.admin.cluster import describe_topics
from corral.kafka.client.reading.events import UnreadableError
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import committed_records, read_chunks
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.timeline.errors import TimelineError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from corral.kafka.client.client import KafkaClient


class UnreadableNoticesError(TimelineError):
    """The broker refuses a topic that can have notices."""

    def __init__(self, topic: str, cause: object) -> None:
        super().__init__(f"cannot read {topic}, so a TRUNCATE or a cascade would go unnoticed: {cause}")


def describe_refill(name: str) -> str:
    """How to get right sums again. A new snapshot in the same topic would not remove the rows that are gone."""
    return (
        "Let a new replicator task or connector copy the table under another prefix, run "
        f"`corral timeline delete {shlex.quote(name)}`, and name the new topic in the specification"
    )


def describe_gaps(causes: Mapping[str, str], topics: Collection[str], columns: Collection[str] | None) -> list[str]:
    """A message for each notice that concerns these topics and columns. None stands for all columns."""
    gaps = []
    for key, cause in sorted(causes.items()):
        topic, _, column = key.partition(":")
        if topic in topics and (not column or columns is None or column.lower() in map(str.lower, columns)):
            gaps.append(f"{topic} lacks changes of its table, so the figures can be wrong: {cause}")
    return gaps


async def read_notices(client: KafkaClient, topics: Iterable[str]) -> dict[str, str]:
    """The causes in ``PREFIX.unlogged`` for topics ``PREFIX.DATABASE.TABLE``.

    A key is ``TOPIC``, or ``TOPIC:COLUMN`` if only one column has changed. Raises ClientError, UnreadableNoticesError.
    """
    causes: dict[str, str] = {}
    for partition in await _find_partitions(client, topics):
        try:
            async for chunk in read_chunks(client, partition, 0, committed_records, ReadOptions()):
                for record in chunk.batches:
                    key, cause = ((part or b"").decode(errors="replace") for part in (record.key, record.value))
                    causes[key] = cause
        except UnreadableError as error:
            raise UnreadableNoticesError(partition.topic, error.reason) from error
    # A tombstone withdraws a notice.
    return {key: cause for key, cause in causes.items() if cause}


async def _find_partitions(client: KafkaClient, topics: Iterable[str]) -> list[TopicPartition]:
    """The replicator creates its topic with the first notice. Without an ACL, a broker does not say if it exists."""
    # A prefix, a database and a table can all have dots in their names.
    names = {f"{topic.rsplit('.', dots)[0]}.unlogged" for topic in topics for dots in range(2, topic.count(".") + 1)}
    if not names:
        return []
    described, errors = (await describe_topics(client, sorted(names))).split()
    for name, error in errors.items():
        if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise UnreadableNoticesError(name, error)
    return [partition for topic in described.values() for partition in topic.topic_partitions]
