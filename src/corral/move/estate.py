"""The topics of a cluster: their settings and offsets, and how to create them."""

from __future__ import annotations

import time
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.move.endpoints import TIMEOUT_S, MoveError
from corral.move.topic_settings import is_inherited

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from concurrent.futures import Future

    from corral.move.endpoints import Endpoint

__all__ = [
    "OPEN_WAIT_S",
    "PROGRESS_TOPIC",
    "NewTopic",
    "Topic",
    "add_partitions",
    "change_settings",
    "create_topics",
    "describe_open",
    "read_ends",
    "read_settled_ends",
    "read_topics",
]

PROGRESS_TOPIC: Final = "__corral_move"
_INTERNAL: Final = frozenset(
    {
        "__cluster_metadata",
        "__consumer_offsets",
        "__remote_log_metadata",
        "__share_group_state",
        "__transaction_state",
        PROGRESS_TOPIC,
    }
)
"""Their records describe one cluster. Other names that begin with underscores belong to users."""
OPEN_WAIT_S: Final = 15.0
"""How long commands wait for open transactions by default."""
_POLL_S: Final = 0.1
_BUILT_IN: Final = 5
"""Kafka's number for settings that neither a topic nor its broker has."""
_OF_THE_TOPIC: Final = 1
"""Kafka's number for settings that were given to a topic."""


@dataclass(frozen=True, slots=True)
class Topic:
    name: str
    partitions: int
    replicas: int
    settings: Mapping[str, str]
    """Only those that were given to the topic."""
    all_settings: Mapping[str, str]
    inherited: Mapping[str, str]
    """Values from the broker that travel with the topic."""

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.all_settings.get("cleanup.policy", "")


class NewTopic(NamedTuple):
    """A topic to create."""

    partitions: int
    replicas: int
    settings: Mapping[str, str]


def read_topics(endpoint: Endpoint, patterns: Iterable[str]) -> dict[str, Topic]:
    """The topics that match a pattern, apart from those of the brokers themselves."""
    from confluent_kafka.admin import ConfigResource

    wanted = frozenset(patterns)
    if not wanted:
        return {}
    # Names of topics have none of these characters.
    globs = [pattern for pattern in wanted if any(sign in pattern for sign in "*?[")]
    found = {
        name: topic
        for name, topic in endpoint.admin.list_topics(timeout=TIMEOUT_S).topics.items()
        if name not in _INTERNAL and (name in wanted or any(fnmatchcase(name, pattern) for pattern in globs))
    }
    if not found:
        return {}
    asked = endpoint.admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, name) for name in found])
    settings: dict[str, Mapping[str, Any]] = {each.name: future.result(TIMEOUT_S) for each, future in asked.items()}
    topics = {}
    for name, topic in sorted(found.items()):
        if not topic.partitions:
            raise MoveError(f"{endpoint.address} does not tell the partitions of {name}: {topic.error}")
        entries = {key: entry for key, entry in settings[name].items() if entry.value is not None}
        values = {key: str(entry.value) for key, entry in entries.items()}
        own = {key: values[key] for key, entry in entries.items() if entry.source == _OF_THE_TOPIC}
        inherited = {
            key: values[key]
            for key, entry in entries.items()
            if key not in own and is_inherited(key, is_default=entry.source == _BUILT_IN or entry.is_default)
        }
        replicas = max(len(partition.replicas) for partition in topic.partitions.values())
        topics[name] = Topic(name, len(topic.partitions), replicas, own, values, inherited)
    return topics


def read_ends(
    endpoint: Endpoint, topics: Iterable[Topic], *, committed: bool = True
) -> dict[tuple[str, int], tuple[int, int]]:
    """The first offset of each partition, and the one after its last record, committed or not."""
    from confluent_kafka import IsolationLevel, TopicPartition
    from confluent_kafka.admin import OffsetSpec

    places = [(topic.name, index) for topic in topics for index in range(topic.partitions)]
    if not places:
        return {}
    both: list[dict[tuple[str, int], int]] = []
    for spec in (OffsetSpec.earliest(), OffsetSpec.latest()):
        asked = endpoint.admin.list_offsets(
            {TopicPartition(*place): spec for place in places},
            isolation_level=IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED,
            request_timeout=TIMEOUT_S,
        )
        both.append({(each.topic, each.partition): future.result().offset for each, future in asked.items()})
    return {place: (both[0][place], both[1][place]) for place in places}


def read_settled_ends(
    endpoint: Endpoint, topics: Collection[Topic], wait_s: float
) -> tuple[dict[tuple[str, int], tuple[int, int]], dict[tuple[str, int], range]]:
    """As :func:`read_ends` for everything that is written now, after waiting for open transactions.

    Also returns the offsets that transactions still hide after the wait. Raises KafkaException.
    """
    written = read_ends(endpoint, topics, committed=False)
    deadline_s = time.monotonic() + wait_s
    while True:
        stable = read_ends(endpoint, topics)
        hidden = {place: span for place, (_, end) in written.items() if (span := range(stable[place][1], end))}
        if not hidden or time.monotonic() >= deadline_s:
            ends = {place: (first, max(first, min(end, stable[place][1]))) for place, (first, end) in written.items()}
            return ends, hidden
        time.sleep(_POLL_S)


def describe_open(place: tuple[str, int], hidden: range) -> str:
    """A message about offsets that cannot be read yet."""
    return f"{place[0]}-{place[1]}: an open transaction hides offsets {hidden[0]} to {hidden[-1]}"


def create_topics(endpoint: Endpoint, topics: Mapping[str, NewTopic]) -> None:
    """Create topics unless they exist, and wait for their leaders. Raises KafkaException."""
    from confluent_kafka import KafkaError, admin

    if topics:
        new = [
            admin.NewTopic(name, topic.partitions, topic.replicas, config=dict(topic.settings))
            for name, topic in topics.items()
        ]
        _wait_for_all(endpoint.admin.create_topics(new, operation_timeout=TIMEOUT_S), KafkaError.TOPIC_ALREADY_EXISTS)
        _wait_for_leaders(endpoint, {name: topic.partitions for name, topic in topics.items()})


def add_partitions(endpoint: Endpoint, counts: Mapping[str, int]) -> None:
    """Raise the numbers of partitions, and wait for their leaders. Raises KafkaException."""
    from confluent_kafka import KafkaError
    from confluent_kafka.admin import NewPartitions

    if counts:
        more = [NewPartitions(name, count) for name, count in counts.items()]
        _wait_for_all(
            endpoint.admin.create_partitions(more, operation_timeout=TIMEOUT_S), KafkaError.INVALID_PARTITIONS
        )
        _wait_for_leaders(endpoint, counts)


def _wait_for_all(futures: Mapping[str, Future[None]], done_already: int) -> None:
    """Another worker may have been faster. Raises KafkaException."""
    from confluent_kafka import KafkaException

    for future in futures.values():
        try:
            future.result()
        except KafkaException as error:
            if error.args[0].code() != done_already:
                raise


def _wait_for_leaders(endpoint: Endpoint, counts: Mapping[str, int]) -> None:
    """New partitions have no leader for a moment."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        topics = endpoint.admin.list_topics(timeout=TIMEOUT_S).topics
        if all(
            name in topics and sum(each.leader >= 0 for each in topics[name].partitions.values()) >= count
            for name, count in counts.items()
        ):
            return
        time.sleep(_POLL_S)


def change_settings(endpoint: Endpoint, topic: str, changed: Mapping[str, str | None]) -> None:
    """Change settings of a topic; None: the default counts again. Raises KafkaException."""
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

    entries = [
        ConfigEntry(
            name, value, incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET
        )
        for name, value in sorted(changed.items())
    ]
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=entries)
    for future in endpoint.admin.incremental_alter_configs([resource], request_timeout=TIMEOUT_S).values():
        future.result()
