"""What a streams application needs of the cluster: its topics, and from them the number of its tasks.

Besides the topics that it reads, an application has topics of its own. Through *repartition topics* one subtopology
passes records on to another, and *changelog topics* keep the state of tasks. The broker works out how many partitions
they need, and creates them.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from corral.kafka.groups.ports import TopicFilter, Topics
from corral.kafka.groups.topic_patterns import matching_topics
from corral.kafka.protocol.messages.streams_groups import CopartitionGroup, Subtopology, TopicInfo


class Status(enum.IntEnum):
    """Why a member has no tasks, or should look at something, as the protocol numbers it."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5


class TopologyError(Exception):
    """The topics do not fit the application."""

    def __init__(self, status: Status, message: str) -> None:
        super().__init__(message)
        self.status = status


class Part(NamedTuple):
    """A subtopology with its topics, as they are in the cluster."""

    sources: tuple[str, ...]
    """All topics whose records it reads, also those that other subtopologies write."""
    tasks: int
    """One for each partition of the source topic that has the most."""
    is_stateful: bool


class Plan(NamedTuple):
    """What came out for a topology."""

    parts: Mapping[str, Part]
    """By the ids of the subtopologies; empty if there is a problem."""
    missing: Sequence[TopicInfo]
    """Topics of the application that are to be created."""
    problem: tuple[Status, str] | None


def plan(subtopologies: Sequence[Subtopology], topics: Topics, filters: Collection[TopicFilter] = ()) -> Plan:
    """Look at the topics of the cluster. Patterns must be valid, and match only topics that pass all filters."""
    try:
        sources = _sources(subtopologies, topics, filters)
        repartition = _repartition_counts(subtopologies, sources, topics)
    except TopologyError as error:
        return Plan({}, (), (error.status, str(error)))

    def count(topic: str) -> int:
        return repartition.get(topic) or topics.partition_count(topic)

    parts = {}
    wanted: list[TopicInfo] = []
    for each in subtopologies:
        read = sources[each.subtopology_id]
        tasks = max(map(count, read), default=0)
        parts[each.subtopology_id] = Part(read, tasks, bool(each.state_changelog_topics))
        wanted += [_sized(topic, repartition[topic.name]) for topic in each.repartition_source_topics]
        wanted += [_sized(topic, tasks) for topic in each.state_changelog_topics]
    wrong = [
        f"{topic.name} has {topics.partition_count(topic.name)} partitions instead of {topic.partitions}"
        for topic in wanted
        if topics.partition_count(topic.name) not in (0, topic.partitions)
    ]
    if wrong:
        text = f"Topics of the application have the wrong size: {', '.join(wrong)}."
        return Plan({}, (), (Status.INCORRECTLY_PARTITIONED_TOPICS, text))
    missing = [topic for topic in wanted if not topics.partition_count(topic.name)]
    if missing:
        text = f"Internal topics are missing: {_listed(topic.name for topic in missing)}."
        return Plan({}, missing, (Status.MISSING_INTERNAL_TOPICS, text))
    return Plan(parts, (), None)


def _sized(topic: TopicInfo, partitions: int) -> TopicInfo:
    return TopicInfo(
        name=topic.name,
        partitions=partitions,
        replication_factor=topic.replication_factor,
        topic_configs=topic.topic_configs,
    )


def _listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def _sources(
    subtopologies: Sequence[Subtopology], topics: Topics, filters: Collection[TopicFilter]
) -> dict[str, tuple[str, ...]]:
    """The topics that each subtopology reads. Raises TopologyError if some do not exist."""
    own = {topic.name for each in subtopologies for topic in each.repartition_source_topics}
    own |= {topic.name for each in subtopologies for topic in each.state_changelog_topics}
    foreign = [name for name in topics.topics if name not in own and not name.startswith("__")]
    found = {}
    missing = set()
    for each in subtopologies:
        names = set(each.source_topics)
        for pattern in each.source_topic_regex:
            matches = {name for name in matching_topics(pattern, foreign) if all(passes(name) for passes in filters)}
            names |= matches
            if not matches:
                missing.add(pattern)
        missing |= {name for name in names if name not in own and not topics.partition_count(name)}
        names.update(topic.name for topic in each.repartition_source_topics)
        found[each.subtopology_id] = tuple(sorted(names))
    if missing:
        raise TopologyError(Status.MISSING_SOURCE_TOPICS, f"Source topics are missing: {_listed(missing)}.")
    return found


def _repartition_counts(
    subtopologies: Sequence[Subtopology], sources: Mapping[str, Sequence[str]], topics: Topics
) -> dict[str, int]:
    """The number of partitions of each repartition topic. Raises TopologyError."""
    asked = {topic.name: topic.partitions for each in subtopologies for topic in each.repartition_source_topics}
    counts = {name: count for name, count in asked.items() if count}
    readers: dict[str, list[int]] = {}
    for number, each in enumerate(subtopologies):
        for topic in sources[each.subtopology_id]:
            readers.setdefault(topic, []).append(number)
    changed: Iterable[int] = range(len(subtopologies))
    while len(counts) < len(asked):
        # A topic gets as many partitions as the largest one from which its records come. That may be such a topic, too,
        # so the next round looks at the subtopologies that read the topics of this round.
        found: dict[str, int] = {}
        for number in changed:
            each = subtopologies[number]
            size = max((counts.get(t) or topics.partition_count(t) for t in sources[each.subtopology_id]), default=0)
            for name in each.repartition_sink_topics:
                if size and name in asked and name not in counts:
                    found[name] = max(found.get(name, 0), size)
        changed = {number for name in found for number in readers.get(name, ())}
        if not found:
            text = f"The number of partitions cannot be found out for {_listed(asked.keys() - counts.keys())}."
            raise TopologyError(Status.INCORRECTLY_PARTITIONED_TOPICS, text)
        counts |= found
    for each in subtopologies:
        for group in each.copartition_groups:
            _copartition(each, group, sources[each.subtopology_id], asked, counts, topics)
    return counts


def _copartition(
    of: Subtopology,
    group: CopartitionGroup,
    sources: Sequence[str],
    asked: Mapping[str, int],
    counts: dict[str, int],
    topics: Topics,
) -> None:
    """Give topics that are joined equally many partitions. Raises TopologyError if that cannot be."""
    own = [of.repartition_source_topics[index].name for index in group.repartition_source_topics]
    foreign = {of.source_topics[index] for index in group.source_topics}
    for index in group.source_topic_regex:
        foreign |= matching_topics(of.source_topic_regex[index], sources)
    fixed = {name: topics.partition_count(name) for name in foreign - set(own)}
    fixed |= {name: asked[name] for name in own if asked[name]}
    if len(set(fixed.values())) > 1:
        sizes = ", ".join(f"{name} ({count})" for name, count in sorted(fixed.items()))
        text = f"Topics that are joined do not have the same number of partitions: {sizes}."
        raise TopologyError(Status.INCORRECTLY_PARTITIONED_TOPICS, text)
    size = max(fixed.values(), default=0) or max((counts[name] for name in own), default=0)
    counts.update(dict.fromkeys(own, size))
