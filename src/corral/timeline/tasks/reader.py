"""Reads the committed records of topics, from known offsets on."""

from __future__ import annotations

import enum
import logging
import time
from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from corral.kafka.admin.cluster import describe_cluster, describe_topics
from corral.kafka.admin.identity import fetch_identities
from corral.kafka.client.blocking import run_blocking
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import make_consumer
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.timeline.errors import TimelineError
from corral.timeline.rollup.fields import columns_read
from corral.timeline.tasks.sharing import EVERYTHING, Share
from corral.timeline.tasks.unlogged_changes import Notices, UnreadableNoticesError, describe_gaps, describe_refill

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
    from threading import Event

    from confluent_kafka import Message

    from corral.kafka.admin.identity import Identity
    from corral.kafka.client.properties import ClientProperties
    from corral.timeline.manifest import Manifest
    from corral.timeline.specification.model import Specification

log = logging.getLogger("corral.timeline")

TIMEOUT_S: Final = 30.0
_LOOK_S: Final = 30.0
"""How often to look for new topics and partitions."""
_WAIT_S: Final = 0.1
_STOP_S: Final = 5.0
_AT_ONCE: Final = 2_000

T = TypeVar("T")


class Rebind(enum.StrEnum):
    """Where to continue in a topic that is another log than the one that the stored offsets belong to."""

    COMMITTED = "committed"
    """At the offsets of the task's consumer group, which ``corral move cutover`` has translated."""
    EARLIEST = "earliest"


class Gathered(NamedTuple):
    """Some records, and how far the topics are read with them."""

    messages: list[Message]
    offsets: dict[str, dict[int, int]]
    is_at_end: bool
    """Whether everything was read that was there."""
    lag: int
    """Offsets up to the ends of the topics."""
    identities: dict[str, Identity]
    missed: int = 0
    """Offsets that the topics deleted before they were read."""


class Reader:
    """Positions and records of all topics of a task. Raises TimelineError, ClientError and KafkaException."""

    def __init__(
        self,
        specification: Specification,
        properties: ClientProperties,
        stored: Manifest,
        stopped: Event,
        rebind: Rebind | None = None,
        share: Share = EVERYTHING,
    ) -> None:
        """``stored`` has the offsets and identities of topics that were read."""
        self._given = specification
        self._stopped = stopped
        self._address = properties.bootstrap_servers
        group = f"corral-timeline-{specification.name}"
        self._notices = Notices(properties, group)
        own = {
            "group.id": group,
            "queued.max.messages.kbytes": 32 << 10,
            "queued.min.messages": 50_000,
            # By default a full queue stops fetching for a second, in which a task could read several batches.
            "fetch.queue.backoff.ms": 10,
        }
        needed = {"enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"}
        self._consumer = make_consumer(properties, own, needed)
        self._client = KafkaClient(properties, "corral-timeline", timeout_s=_STOP_S, retry_s=0)
        self.identities = dict(stored.identities)
        self.gaps: list[str] = []
        """A warning for each notice, or that notices cannot be read, if the specification allows gaps."""
        self._rebind = rebind
        self._share = share
        self._missed = 0
        self.positions: dict[TopicPartition, int] = {}
        """The next offset of each partition."""
        self._ends: dict[TopicPartition, int] = {}
        """Where partitions ended when everything in them was read."""
        self._looked_s = 0.0
        self._known = {
            (topic, number): offset for topic, each in stored.offsets.items() for number, offset in each.items()
        }
        self._is_first = not self._known
        try:
            self._look()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._consumer.close()

    def _look(self) -> None:
        """Find topics and partitions that are new."""
        import confluent_kafka

        self._looked_s = time.monotonic()
        new = []
        places = [place for place in self._find_places() if place not in self.positions and self._share.has(place)]
        self._bind(places)
        for place in places:
            position = self._known.get(place)
            if position is None:
                first, end = self._consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*place), TIMEOUT_S)
                self._check_gap(place, 0, first)
                # A partition that was added later is read from its beginning.
                position = first if self._given.from_start or not self._is_first else end
            new.append(confluent_kafka.TopicPartition(*place, position))
        self.positions |= {TopicPartition(each.topic, each.partition): each.offset for each in new}
        self._is_first = False
        if new:
            self._consumer.incremental_assign(new)
        self._check_notices()

    def _check_notices(self) -> None:
        if not self._given.reads_changes:
            return
        topics = {topic for topic, _ in self.positions}
        try:
            causes = self._notices.read(self._request(lambda client: self._notices.find_partitions(client, topics)))
        except UnreadableNoticesError as error:
            self.gaps, advice = [str(error)], "Grant the ACL Read on that topic, even if it does not exist"
        else:
            self.gaps = describe_gaps(causes, topics, columns_read(self._given))
            advice = describe_refill(self._given.name)
        if self.gaps and not self._given.allows_gaps:
            raise TimelineError(f"{self.gaps[0]}. {advice}. To go on anyway, set allow_gaps = true")

    def _bind(self, places: Collection[TopicPartition]) -> None:
        """Learn the identities of topics before they are read. Stored offsets are valid only in their own log."""
        import confluent_kafka

        topics = {topic for topic, _ in places} - {topic for topic, _ in self.positions}
        current = self._fetch_identities(topics)
        for topic in sorted(topics):
            now = current.get(topic)
            if now is None:
                raise TimelineError(f"{self._address} has no topic {topic}")
            stored = self.identities.get(topic, now)
            conflict = stored.conflict(now, self._address)
            if conflict is not None:
                if self._rebind is None and not (self._given.resets and stored.cluster_id == now.cluster_id):
                    raise self._another_log(topic, conflict)
                self._known = {place: offset for place, offset in self._known.items() if place[0] != topic}
                if self._rebind is Rebind.COMMITTED:
                    partitions = [confluent_kafka.TopicPartition(*place) for place in places if place[0] == topic]
                    for each in self._consumer.committed(partitions, TIMEOUT_S):
                        if each.offset < 0:
                            raise TimelineError(
                                f"the task's consumer group has no offset for {topic}-{each.partition} at "
                                f"{self._address}: run corral move cutover first"
                            )
                        self._known[topic, each.partition] = each.offset
                log.warning("%s: %s; continuing at its %s offsets", topic, conflict, self._rebind or Rebind.EARLIEST)
            self.identities[topic] = now

    def _verify(self, topics: Collection[str]) -> bool:
        """Check that records came from the bound logs. False if the task is stopped before a broker confirms it."""
        limit_s = time.monotonic() + TIMEOUT_S
        while True:
            try:
                current = self._fetch_identities(topics)
            except ClientError as error:
                if not error.is_retriable:
                    raise
                log.warning("%s: %s", self._address, error)
            else:
                # A broker that has just started may not know the topic yet.
                if len(current) == len(topics) or time.monotonic() >= limit_s:
                    break
            if self._stopped.wait(_WAIT_S):
                return False
        for topic in topics:
            conflict = self.identities[topic].conflict(current.get(topic), self._address)
            if conflict is not None:
                raise self._another_log(topic, conflict)
        return True

    def _fetch_identities(self, topics: Collection[str]) -> dict[str, Identity]:
        return self._request(lambda client: fetch_identities(client, topics)) if topics else {}

    def _another_log(self, topic: str, conflict: str) -> TimelineError:
        return TimelineError(
            f"the offsets of {self._given.name} belong to another log than {topic}: {conflict}. After corral move "
            "cutover, run once with --rebind committed. If the topic was created again, delete the datasource, "
            "or add the new records to it with --rebind earliest"
        )

    def _check_gap(self, place: TopicPartition, position: int, first: int) -> None:
        if first > position and not self._given.allows_gaps:
            raise TimelineError(
                f"{place} has deleted the offsets {position} to {first - 1}, which were not read, so the "
                "figures would be incomplete. To go on without them, set allow_gaps = true"
            )

    def _find_places(self) -> list[TopicPartition]:
        given = self._given
        if given.pattern is None:
            topics, errors = self._request(lambda client: describe_topics(client, given.topics)).split()
            for name in given.topics:
                if name in errors and errors[name].code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                    raise TimelineError(f"cannot read {name} from {self._address}: {errors[name]}")
                if name in errors or not topics[name].partitions:
                    raise TimelineError(f"{self._address} has no topic {name}")
        else:
            described = self._request(describe_cluster).topics
            topics = {name: topic for name, topic in described.items() if given.has_topic(name)}
        return [partition for _, topic in sorted(topics.items()) for partition in topic.topic_partitions]

    def _request(self, work: Callable[[KafkaClient], Awaitable[T]]) -> T:
        """Repeat a request while no broker responds. The task can be stopped meanwhile."""
        limit_s = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return run_blocking(self._client, work)
            except ClientError as error:
                if not error.is_retriable or self._stopped.wait(_WAIT_S) or time.monotonic() >= limit_s:
                    raise

    def gather(self, *, records: int, size: int, seconds: float, until_end: bool = False) -> Gathered:
        """The next records: returns when it has about ``records`` of them or ``size`` bytes, or after ``seconds``.

        With ``until_end`` it does not wait for records that are not written yet.
        """
        from confluent_kafka import KafkaException, Message

        if time.monotonic() - self._looked_s > _LOOK_S:
            try:
                self._look()
            except (ClientError, KafkaException) as error:
                log.warning("%s cannot say whether there are new partitions: %s", self._address, error)
        messages: list[Message] = []
        before, self._missed = dict(self.positions), 0
        limit_s = time.monotonic() + seconds
        while len(messages) < records and size > 0 and not self._stopped.is_set():
            wait_s = limit_s - time.monotonic()
            if wait_s <= 0 or (until_end and self._has_all):
                break
            found = self._consumer.consume(min(_AT_ONCE, records), min(wait_s, _WAIT_S))
            size -= sum(map(len, found))
            events = []
            if any(map(Message.error, found)):
                events = [message for message in found if message.error()]
                found = [message for message in found if not message.error()]
            messages += found
            for last in self._last_of_each_partition(found):
                place = TopicPartition(last.topic() or "", last.partition() or 0)
                self.positions[place] = max(self.positions[place], (last.offset() or 0) + 1)
            # After the records, so that a gap is measured from the last one.
            self._take_events(events)
        if until_end and self._has_all:
            self._check_notices()
        if not self._verify({place[0] for place, position in self.positions.items() if position != before[place]}):
            messages, self.positions, self._ends, self._missed = [], before, {}, 0
        return Gathered(messages, self.offsets(), self._has_all, self._lag(), dict(self.identities), self._missed)

    def _last_of_each_partition(self, messages: list[Message]) -> Iterable[Message]:
        """The loops are in C, because they run for each record."""
        from confluent_kafka import Message

        keys: Iterable[object] = map(Message.partition, messages)
        if len(self._given.topics) != 1:
            keys = zip(map(Message.topic, messages), keys, strict=True)
        return dict(zip(keys, messages, strict=True)).values()

    def _take_events(self, events: list[Message]) -> None:
        """Handle what is not a record."""
        from confluent_kafka import KafkaError

        for message in events:
            error = message.error()
            place = TopicPartition(message.topic() or "", message.partition() or 0)
            assert error is not None
            if error.code() == KafkaError._PARTITION_EOF:
                # Behind the last record there can be marks of transactions.
                self._ends[place] = message.offset() or 0
                self.positions[place] = max(self.positions[place], self._ends[place])
            elif error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE):
                self._pass_over_deleted(place)
            elif error.retriable() or error.code() in (KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN):
                log.warning("%s: %s", self._address, error.str())
            else:
                raise TimelineError(f"cannot read {place} from {self._address}: {error.str()}")

    @property
    def _has_all(self) -> bool:
        return all(self._is_at_end(place) for place in self.positions)

    def _is_at_end(self, place: TopicPartition) -> bool:
        return self._ends.get(place, -1) >= self.positions[place]

    def _pass_over_deleted(self, place: TopicPartition) -> None:
        """The topic does not have the next record: it was deleted, or the whole topic was."""
        import confluent_kafka

        first, end = self._consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*place), TIMEOUT_S)
        position = self.positions[place]
        if not self._verify({place[0]}):
            return
        self._check_gap(place, position, first)
        self._missed += max(0, first - position)
        if position > end and not self._given.resets:
            raise TimelineError(
                f"{place} of {self._address} ends at {end}, but the datasource is at {position}. "
                "If the topic was created again, delete the datasource, or set resetOffsetAutomatically"
            )
        # A new leader can have the offset that the former one refused. Beginning again would count records twice.
        if not first <= position <= end:
            log.warning("%s-%d does not have offset %d: continuing at %d", *place, position, first)
            self.positions[place] = first
        self._ends.pop(place, None)
        self._consumer.incremental_unassign([confluent_kafka.TopicPartition(*place)])
        self._consumer.incremental_assign([confluent_kafka.TopicPartition(*place, self.positions[place])])

    def offsets(self) -> dict[str, dict[int, int]]:
        """The positions, for a manifest."""
        found: dict[str, dict[int, int]] = defaultdict(dict)
        for (topic, partition), offset in self.positions.items():
            found[topic][partition] = offset
        return dict(found)

    def _lag(self) -> int:
        import confluent_kafka

        lag = 0
        for place, position in self.positions.items():
            if not self._is_at_end(place):
                _, end = self._consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*place), cached=True)
                lag += max(0, end - position)
        return lag

    def show_progress(self, offsets: Mapping[str, Mapping[int, int]]) -> None:
        """Commit offsets in Kafka, where other tools show them. Corral does not read them."""
        import confluent_kafka
        from confluent_kafka import KafkaException

        places = [
            confluent_kafka.TopicPartition(topic, number, offset)
            for topic, each in offsets.items()
            for number, offset in each.items()
        ]
        if not places:
            return
        try:
            self._consumer.commit(offsets=places, asynchronous=True)
        except KafkaException as error:
            log.debug("the progress is not visible in Kafka: %s", error)
