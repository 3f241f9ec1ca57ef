"""Finds the replicator's notices that a table has changed without change records, as by TRUNCATE or a cascade."""

from __future__ import annotations

import time
from contextlib import closing
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.cluster import describe_topics
from corral.kafka.client.librdkafka import make_consumer
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.timeline.errors import TimelineError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.properties import ClientProperties

_TIMEOUT_S: Final = 30.0


class UnreadableNoticesError(TimelineError):
    """The broker refuses a topic that can have notices."""

    def __init__(self, topic: str, cause: object) -> None:
        super().__init__(f"cannot read {topic}, so a TRUNCATE or a cascade would go unnoticed: {cause}")


def describe_refill(name: str) -> str:
    """How to get right sums again. A new snapshot in the same topic would not remove the rows that are gone."""
    return (
        "Let a new replicator task or connector copy the table under another prefix, run "
        f"`corral timeline delete {name}`, and name the new topic in the specification"
    )


def describe_gaps(causes: Mapping[str, str], topics: Collection[str], columns: Collection[str] | None) -> list[str]:
    """A message for each notice that concerns these topics and columns. None stands for all columns."""
    gaps = []
    for key, cause in sorted(causes.items()):
        topic, _, column = key.partition(":")
        if topic in topics and (not column or columns is None or column.lower() in map(str.lower, columns)):
            gaps.append(f"{topic} lacks changes of its table, so the figures can be wrong: {cause}")
    return gaps


class Notices:
    """Reads ``PREFIX.unlogged`` for topics ``PREFIX.DATABASE.TABLE``.

    A key there is ``TOPIC``, or ``TOPIC:COLUMN`` if only one column has changed. A value is the cause.
    """

    def __init__(self, properties: ClientProperties, group: str) -> None:
        self._properties = properties
        self._group = group

    async def find_partitions(self, client: KafkaClient, topics: Iterable[str]) -> list[TopicPartition]:
        """Where notices about these topics can be. The replicator creates its topic with the first notice.

        Raises UnreadableNoticesError. Without an ACL, a broker does not say whether a topic exists.
        """
        # A prefix, a database and a table can all have dots in their names.
        names = {
            f"{topic.rsplit('.', dots)[0]}.unlogged" for topic in topics for dots in range(2, topic.count(".") + 1)
        }
        if not names:
            return []
        described, errors = (await describe_topics(client, sorted(names))).split()
        for name, error in errors.items():
            if error.code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise UnreadableNoticesError(name, error)
        return [partition for topic in described.values() for partition in topic.topic_partitions]

    def read(self, partitions: Collection[TopicPartition]) -> dict[str, str]:
        """The cause for each key that has a notice. Raises KafkaException and UnreadableNoticesError."""
        import confluent_kafka
        from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException

        causes: dict[str, str] = {}
        if not partitions:
            return causes
        required = {"group.id": self._group, "enable.auto.commit": False, "enable.partition.eof": True}
        with closing(make_consumer(self._properties, required=required)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
            unread, limit_s = set(partitions), time.monotonic() + _TIMEOUT_S
            while unread:
                message = consumer.poll(max(0.0, limit_s - time.monotonic()))
                if message is None:
                    raise KafkaException(KafkaError(KafkaError._TIMED_OUT, f"cannot read {min(unread)[0]} in time"))
                error = message.error()
                if error is None:
                    key, value = (
                        bytes(each or b"").decode(errors="replace") for each in (message.key(), message.value())
                    )
                    causes[key] = value
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(TopicPartition(message.topic() or "", message.partition() or 0))
                elif error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED:
                    raise UnreadableNoticesError(message.topic() or min(unread)[0], error.name())
                elif not error.retriable() and error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
                    raise KafkaException(error)
        # A tombstone withdraws a notice.
        return {topic: cause for topic, cause in causes.items() if cause}
