"""A run of a task whose source is topics with change records. The offsets commit with the rows at the target."""

from __future__ import annotations

import json
import logging
import re
import time
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

import confluent_kafka
from confluent_kafka import KafkaError, KafkaException

from corral.kafka.client.client import TIMEOUT_S
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import make_consumer
from corral.kafka.protocol.partitions import TopicPartition
from corral.mysql.binlog.positions import Position
from corral.mysql.checks.task import check_task
from corral.mysql.errors import CollisionError, PurgedError, ReplicationError, UnreachableError
from corral.mysql.findings import raise_for_errors
from corral.mysql.pipeline.record_applier import RecordApplier
from corral.mysql.pipeline.run import Replication
from corral.mysql.pipeline.status import Reporter, Status
from corral.mysql.sinks.database.target import Target
from corral.mysql.sinks.topic_clients import (
    check_notices,
    client_properties,
    list_ends,
    list_source_topics,
    table_of_topic,
)
from corral.mysql.source.database import Source
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import ExitStack

    from confluent_kafka import Consumer

    from corral.mysql.schema.selection import TableName
    from corral.mysql.settings import TaskSettings

_OFFSET: Final = re.compile(r"([\w.-]+):(\d+):(\d+)")
_BATCH: Final = 2000
_WAIT_S: Final = 0.25
_REFRESH_S: Final = 5.0
"""How often the brokers are asked for new topics and partitions. That also proves that they are there."""
_PREFETCH_KB: Final = 16 * 1024
_COLLIDED: Final = (
    "two rows have the same value in a unique key of the target, as when a value moves between partitions or records"
    " are repeated: make that key a plain index there, or give a primary key the collation utf8mb4_bin, and start the"
    " task again"
)

log = logging.getLogger("corral.replicator")


class TopicReplication(Replication):
    """A position is ``TOPIC:PARTITION:OFFSET,...``. A skip leaves out the first record that fails."""

    def _run(self, opened: ExitStack) -> None:
        settings = self._settings
        assert settings.source_topics is not None
        if self._snapshots:
            raise ReplicationError("topics have no snapshot: rewind the task to read them again, or start it")
        tables = self._keep(opened, Source(settings.target))
        target = self._keep(
            opened, Target(settings.target, settings.name, tables.collations, selection=settings.selection)
        )
        self._sides = [("target", settings.target, target)]
        start = target.take_over().position
        hidden, checked = json.dumps(settings.selection.hidden), self._notes.read() if self._notes else ""
        if start is None or (checked and not set(settings.selection.hidden) <= set(json.loads(checked))):
            raise_for_errors(check_task(settings))
        elif self._notes and not checked and settings.selection.hidden:
            # An earlier version has not stored ``hide``, so a name without a column may be that of a dropped one.
            for finding in check_task(settings):
                log.warning("task %s: %s: %s", settings.name, finding.problem, finding.remedy)
        if self._notes and checked != hidden:
            self._notes.write(hidden, now=True)
        required = {"group.id": f"corral-replicator-{settings.name}", "enable.partition.eof": True}
        try:
            defaults = {"queued.max.messages.kbytes": _PREFETCH_KB, "fetch.queue.backoff.ms": 10}
            consumer = make_consumer(client_properties(settings.source_topics), defaults, required)
            opened.callback(consumer.close)
            follower = _Follower(settings, consumer, target, tables, self._start or start, self._report)
            follower.begin(is_rewound=self._start is not None)
            follower.skips, self._start, self._skips = self._skips, None, False
            while not self._stopped.is_set():
                follower.step()
        except CollisionError as error:
            raise ReplicationError(f"{_COLLIDED}: {error.statement}") from error
        except ConfigError as error:
            raise ReplicationError(str(error)) from error
        except (ClientError, KafkaException) as error:
            raise UnreachableError(f"the brokers: {error}") from error


class _Follower:
    def __init__(
        self,
        settings: TaskSettings,
        consumer: Consumer,
        target: Target,
        tables: Source,
        start: Position | None,
        report: Callable[[Status], None],
    ) -> None:
        self._settings = settings
        self._consumer = consumer
        self._target = target
        assert settings.source_topics is not None
        self._applier = RecordApplier(target, tables, settings.selection, settings.source_topics)
        self._offsets = _read_offsets(start.gtids) if start else {}
        self._topic_ids: dict[str, str] = json.loads(start.server or "{}") if start else {}
        self._topics: dict[str, tuple[TableName | None, int]] = {}
        """The table and the number of partitions of each topic that is read. That of the notices has no table."""
        self._skipped_notices: set[str] = set()
        """A skip covers all notices about a topic, until the task has caught up."""
        self._partitions: Counter[TableName] = Counter()
        """How many partitions have rows for each table of the target."""
        self._behind: set[TopicPartition] = set()
        self._ends: dict[TopicPartition, int] = {}
        self._ends_at = time.time()
        """When the partitions had these ends. They are asked for again when the task has reached them."""
        self._changed_at: float | None = None
        """The timestamp of the last record, until the task has caught up."""
        self._reporter = Reporter(report, lambda lag_s: Status(target.position, 0, 0, self._records, lag_s))
        self._records = 0
        self._refresh_due_s = 0.0
        self.skips = False

    def begin(self, *, is_rewound: bool) -> None:
        """Store the position. After a rewind, a partition without an offset begins at the oldest record that it has."""
        self._refresh(is_rewound=is_rewound)
        self._commit()

    def step(self) -> None:
        """Apply and commit the records that have arrived."""
        if time.monotonic() >= self._refresh_due_s:
            self._refresh()
        first = self._consumer.poll(_WAIT_S)
        if first is not None:
            for message in (first, *(() if self.skips else self._consumer.consume(_BATCH, 0))):
                self._take(message)
            self._commit()
        if not self._behind:
            self.skips = False
            self._skipped_notices.clear()
            self._changed_at = None
        if time.time() - self._ends_at > 3 * _REFRESH_S:
            # A partition whose leader is away, or that has an open transaction, gives neither records nor an error.
            self._reporter.measure(min(self._ends_at, self._changed_at or self._ends_at))
        elif not self._behind or (first is not None and self._changed_at is not None):
            self._reporter.measure(self._changed_at)
        self._reporter.tick()

    def _refresh(self, *, is_rewound: bool = False) -> None:
        source, selection = self._settings.source_topics, self._settings.selection
        assert source is not None
        listed = list_source_topics(source, selection)
        if None not in listed:
            raise_for_errors(check_notices(source))
        for gone in self._topic_ids.keys() - {topic.name for topic in listed.values()}:
            # It may pass: a broker that has just started knows no topic yet.
            if (table := table_of_topic(source.prefix, gone)) and selection.has(table):
                raise UnreachableError(
                    f"the topic {gone} was deleted, or the task lacks the ACL Describe for it: exclude {table}, or"
                    " `task rewind` to a position without it"
                )
        for name, topic in listed.items():
            if self._topic_ids.setdefault(topic.name, topic.topic_id.hex()) != topic.topic_id.hex():
                raise ReplicationError(
                    f"the topic {topic.name} was created again, so its offsets mean nothing: `task rewind` to a"
                    " position without it reads it from its beginning"
                )
            known = self._topics[topic.name][1] if topic.name in self._topics else 0
            new = [TopicPartition(topic.name, number) for number in range(known, len(topic.partitions))]
            if new:
                if name and not is_rewound:
                    self._check_order(topic.name, new)
                self._topics[topic.name] = name, len(topic.partitions)
                self._assign(new, is_rewound=is_rewound)
                if name:
                    self._partitions[selection.target(name)] += len(new)
        if all(self._offsets[each] >= end for each, end in self._ends.items()):
            ends = list_ends(source, [each for topic in listed.values() for each in topic.topic_partitions])
            if ends is not None:
                self._ends, self._ends_at = ends, time.time()
        self._refresh_due_s = time.monotonic() + _REFRESH_S

    def _check_order(self, topic: str, new: list[TopicPartition]) -> None:
        """With more partitions, keys move. So an older record of a row could be applied after a newer one."""
        old = [partition for partition in self._offsets if partition[0] == topic]
        was_current = topic in self._topics and self._behind.isdisjoint(old)
        if old and not was_current and not self._offsets.keys() >= set(new):
            raise ReplicationError(
                f"the topic {topic} got more partitions while the task was behind, so the records of a row may be out"
                " of order: `task rewind` to its position, let it catch up, and take a new snapshot at their producer"
            )

    def _assign(self, partitions: list[TopicPartition], *, is_rewound: bool) -> None:
        for each in partitions:
            if each not in self._offsets:
                self._offsets[each] = self._first_offset(each) if is_rewound else 0
        self._behind.update(partitions)
        self._consumer.incremental_assign(
            [confluent_kafka.TopicPartition(*each, self._offsets[each]) for each in partitions]
        )

    def _first_offset(self, partition: TopicPartition) -> int:
        watermarks: Any = self._consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*partition), TIMEOUT_S)
        if watermarks is None or watermarks[0] < 0:
            raise UnreachableError(f"the brokers do not tell the offsets of {partition}")
        return int(watermarks[0])

    def _take(self, message: Any) -> None:
        error, partition = message.error(), TopicPartition(message.topic(), message.partition())
        if error is None:
            self._behind.add(partition)
            self._changed_at = message.timestamp()[1] / 1000
            self._apply(message)
            self._offsets[partition] = message.offset() + 1
            self._records += 1
        elif error.code() == KafkaError._PARTITION_EOF:
            self._behind.discard(partition)
            self._offsets[partition] = message.offset()
        elif error.code() == KafkaError._AUTO_OFFSET_RESET:
            raise PurgedError(
                f"partition {partition[1]} of {partition[0]} has no offset {self._offsets.get(partition)}, so records"
                " were deleted before they were applied: take a new snapshot at their producer, and `task rewind` to"
                f" {partition[0]}:{partition[1]}:{self._first_offset(partition)}, with the offsets of the others"
            )
        # The group is never joined, so the task needs no ACL for it.
        elif error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
            raise KafkaException(error)

    def _apply(self, message: Any) -> None:
        name, _ = self._topics[message.topic()]
        if name is None:
            self._take_notice(message)
            return
        try:
            is_ordered = self._partitions[self._settings.selection.target(name)] == 1
            self._applier.apply(name, message.key(), message.value(), is_ordered=is_ordered)
            if self.skips:
                self._target.flush()
        except (ValueError, ReplicationError) as error:
            problem = f"the record {message.topic()}:{message.partition()}:{message.offset()}: {error}"
            if not self.skips and isinstance(error, CollisionError):
                raise
            if not self.skips:
                raise ReplicationError(problem) from error
            log.warning("left out %s", problem)
            self._target.roll_back()
            self._applier.end_transaction()
            self.skips = False

    def _take_notice(self, message: Any) -> None:
        key, cause = ((each or b"").decode(errors="replace") for each in (message.key(), message.value()))
        topic = key.partition(":")[0]
        source = self._settings.source_topics
        assert source is not None
        table = table_of_topic(source.prefix, topic)
        if not cause or not table or not self._settings.selection.has(table) or topic in self._skipped_notices:
            return
        problem = f"{topic} lacks changes, so the target may differ: {cause}"
        if not self.skips:
            raise ReplicationError(
                f"{problem}. Continue with `task skip`; when the task has caught up, empty"
                f" {self._settings.selection.target(table)} and take a new snapshot at the producer"
            )
        log.warning("left out the notice that %s", problem)
        self._skipped_notices.add(topic)
        self.skips = False

    def _commit(self) -> None:
        offsets = ",".join(f"{topic}:{number}:{offset}" for (topic, number), offset in sorted(self._offsets.items()))
        self._target.position = Position("", 0, offsets, json.dumps(self._topic_ids))
        self._target.commit()
        self._applier.end_transaction()


def _read_offsets(text: str) -> dict[TopicPartition, int]:
    matches = [_OFFSET.fullmatch(part.strip()) for part in text.split(",") if part]
    if not all(matches):
        raise ReplicationError(f"{text!r} is not a position in topics: `task rewind` to TOPIC:PARTITION:OFFSET,...")
    return {TopicPartition(match[1], int(match[2])): int(match[3]) for match in matches if match}
