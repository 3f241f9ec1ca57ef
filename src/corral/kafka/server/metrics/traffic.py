"""Records and bytes by topic.

What is written is not counted while it is written: it is the difference between two positions of a log.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.errors import ErrorCode
from corral.system.native import NATIVE, Shared, shared_with_c

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.kafka.server.fetch.codec import FetchedPartition
    from corral.kafka.server.fetch.sessions import Position

_TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
_EXPECTED: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.OFFSET_OUT_OF_RANGE,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        *_TOO_LARGE,
    }
)
"""Errors that Kafka does not count as failed requests."""


@shared_with_c("in_traffic")
@dataclass(slots=True)
class TopicTraffic:
    """Numbers since the start of the broker."""

    messages_in: int = 0
    bytes_in: int = 0
    produce_requests: int = 0
    failed_produce_requests: int = 0
    rejected_bytes: int = 0
    bytes_out: Shared[int] = 0
    fetch_requests: Shared[int] = 0
    failed_fetch_requests: int = 0
    replication_bytes_in: int = 0
    replication_bytes_out: Shared[int] = 0

    def add(self, other: TopicTraffic) -> None:
        """Add all numbers of another topic."""
        for each in fields(self):
            setattr(self, each.name, getattr(self, each.name) + getattr(other, each.name))


class _Mark(NamedTuple):
    """How far a log was counted."""

    is_leader: bool
    end_offset: int
    batches: int
    size: int


class Traffic:
    """The traffic of all topics of a broker."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._topics: dict[str, TopicTraffic] = {}  # Used by C
        self._gone = TopicTraffic()
        """Topics of which the broker has no partition any more."""
        self._marks: dict[Partition, _Mark] = {}
        replicas.on_leadership.append(self._settle)

    # Bypassed by C
    def fetched(self, results: list[tuple[Position, FetchedPartition]], *, is_follower: bool) -> None:
        """A Fetch request was answered with these results."""
        if _native is not None:
            _native.count_fetched(self, results, is_follower)
            return
        for position, result in results:
            if position.partition is not None:
                self._count_fetched(position.partition, result, is_follower)

    # Bypassed by C
    def _count_fetched(self, partition: Partition, result: FetchedPartition, is_follower: bool) -> None:  # Used by C
        topic = self._topics.get(partition.topic) or self._topic(partition.topic)
        topic.fetch_requests += 1
        if is_follower:
            topic.replication_bytes_out += result.records.size
        else:
            topic.bytes_out += result.records.size
        if result.error_code and result.error_code not in _EXPECTED:
            topic.failed_fetch_requests += 1

    def refused(self, topic: str, code: int, size: int) -> None:
        """A batch was not written."""
        if topic not in self._replicas.topics:
            # Names that clients make up do not become metrics.
            return
        traffic = self._topic(topic)
        traffic.produce_requests += 1
        if code in _TOO_LARGE:
            traffic.rejected_bytes += size
        if code not in _EXPECTED:
            traffic.failed_produce_requests += 1

    def by_topic(self) -> tuple[TopicTraffic, Sequence[tuple[str, TopicTraffic]]]:
        """The sum, and the traffic of each topic that has seen some."""
        for partition in self._replicas:
            mark = self._marks.get(partition)
            if mark is None or mark.end_offset != partition.log.end_offset:
                self._settle(partition)
        topics = [self._gone, *self._topics.values()]
        total = TopicTraffic(*(sum(map(attrgetter(each.name), topics)) for each in fields(TopicTraffic)))
        return total, sorted(self._topics.items())

    def _topic(self, name: str) -> TopicTraffic:
        return self._topics.setdefault(name, TopicTraffic())

    def _settle(self, partition: Partition) -> None:
        """Count what was written since the last time, in the role that the replica had then."""
        log = partition.log
        mark = _Mark(partition.is_leader, log.end_offset, log.written_batches, log.written_bytes)
        last = self._marks.get(partition)
        self._marks[partition] = mark
        if last is not None and last != mark:
            topic = self._topic(partition.topic)
            # A follower may have cut its log.
            size = max(mark.size - last.size, 0)
            if last.is_leader:
                topic.messages_in += max(mark.end_offset - last.end_offset, 0)
                topic.bytes_in += size
                topic.produce_requests += max(mark.batches - last.batches, 0)
            else:
                topic.replication_bytes_in += size
        if partition.is_closed:
            del self._marks[partition]
            if len(self._replicas.topics.get(partition.topic, ())) <= 1:
                self._gone.add(self._topics.pop(partition.topic, TopicTraffic()))


_native: Final = NATIVE
"""See ``native/broker/traffic.c``."""
