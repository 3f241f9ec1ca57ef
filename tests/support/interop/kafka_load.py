"""Programs that write to a cluster of brokers, and copy what was written, while brokers come and go."""

from __future__ import annotations

import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from itertools import pairwise
from typing import TYPE_CHECKING, Final, Self, TypeVar

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from tests.support.interop.kafka_brokers import LIMIT_S
from tests.support.kafka.delivery import delivery_faults, epoch_starts
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import TracebackType

    from confluent_kafka import Message

    from tests.support.interop.kafka_cluster import KafkaCluster

T = TypeVar("T")

QUIET: Final = {"log_level": 0}
"""Brokers are expected to be away."""
PAUSE_S: Final = 0.01
FETCH_WAIT_S: Final = 0.2
TRANSACTION_TIMEOUT_MS: Final = 900_000
"""The most that brokers allow.

To commit offsets, librdkafka 2.16 waits for the coordinator that it knows. If that broker has gone, it waits until
another one comes or goes, which may take minutes on a busy machine.
"""
IDLE_MS: Final = 5000
"""A connection that ends also lets librdkafka look again, when no broker comes or goes any more."""


class _Program(ABC):
    """A thread that works until the end of the block."""

    def __init__(self) -> None:
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, name=type(self).__name__)
        self._error: BaseException | None = None

    def _run(self) -> None:
        try:
            self.work()
        except BaseException as error:
            self._error = error

    @abstractmethod
    def work(self) -> None:
        """Until ``_ending`` is set."""

    def end(self) -> None:
        """Complete what is begun. Raises what the thread has raised."""
        self._ending.set()
        self._thread.join()
        if self._error is not None:
            raise self._error

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._ending.set()
        self._thread.join()


class Writing(_Program):
    """An idempotent producer that waits for all in-sync replicas. Each partition gets 0, 1, 2 and so on."""

    def __init__(
        self, addresses: str, topic: str, partitions: int, per_second: int = 300, *, request_timeout_ms: int = 1000
    ) -> None:
        """With the short default, the producer finds the new leader soon, also if the old one does not answer."""
        super().__init__()
        self._topic = topic
        self._partitions = partitions
        self._batch = max(1, int(per_second * PAUSE_S))
        self._producer = Producer(
            {
                **QUIET,
                "bootstrap.servers": addresses,
                "enable.idempotence": True,
                "linger.ms": 5,
                "message.timeout.ms": int(LIMIT_S * 1000),
                "request.timeout.ms": request_timeout_ms,
                "socket.timeout.ms": request_timeout_ms + 500,
                "topic.metadata.refresh.interval.ms": 500,
                "reconnect.backoff.max.ms": 500,
            }
        )
        self.failures: list[str] = []
        self.acknowledged: dict[int, dict[int, int | None]] = defaultdict(dict)
        """Offsets by partition and value.

        None: the client only knows that the record was written, because the broker acknowledged a later one.
        """
        self._times_s: dict[int, list[float]] = defaultdict(list)
        self._count = 0

    def work(self) -> None:
        """Send a few records at a time; more wait while the producer's queue is full."""
        while not self._ending.is_set():
            for _ in range(self._batch):
                value, partition = divmod(self._count, self._partitions)
                try:
                    self._producer.produce(
                        self._topic, str(value).encode(), partition=partition, on_delivery=self._delivered
                    )
                except BufferError:
                    break
                self._count += 1
                if self._count == self._partitions:
                    # Apache's broker can lose a partition's first batch if a second one is in flight (KAFKA-15591).
                    self._producer.flush(LIMIT_S)
            self._producer.poll(PAUSE_S)
            time.sleep(PAUSE_S)
        left = self._producer.flush(LIMIT_S)
        assert not left, f"{left} records are neither acknowledged nor failed"

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        partition, offset, value = message.partition(), message.offset(), message.value()
        if error is not None:
            self.failures.append(f"{partition}: {value!r} {error}")
            return
        assert partition is not None
        assert value is not None
        self.acknowledged[partition][int(value)] = offset
        self._times_s[partition].append(time.monotonic())

    def wait_for_more(self, each: int = 20) -> None:
        """Every partition gets this many further records."""
        before = {partition: len(self.acknowledged[partition]) for partition in range(self._partitions)}

        def are_written() -> bool:
            assert self._error is None, repr(self._error)
            return all(len(self.acknowledged[partition]) >= count + each for partition, count in before.items())

        wait_until(are_written, "all partitions are written to", LIMIT_S)

    def last_s(self, partition: int) -> float:
        """When a partition was last written to, by the monotonic clock."""
        return self._times_s[partition][-1]

    def longest_gap_s(self, begin_s: float, end_s: float) -> float:
        """The longest time without an acknowledged write in any partition, between two times of the monotonic clock."""
        longest = 0.0
        for times in self._times_s.values():
            within = [begin_s, *(each for each in times if begin_s < each < end_s), end_s]
            longest = max(longest, *(then - now for now, then in pairwise(within)))
        return longest

    def check(self, cluster: KafkaCluster) -> dict[int, list[tuple[int, int]]]:
        """Each record is there, in order, at the offset that was acknowledged. Returns :func:`everything`."""
        assert self.failures == []
        records = everything(cluster.addresses, self._topic)
        for partition, acknowledged in self.acknowledged.items():
            log = max(cluster.logs(self._topic, partition).values(), key=len)
            faults = delivery_faults(acknowledged, records[partition], epoch_starts(log))
            assert not faults, f"partition {partition} has {len(faults)} faults: {'; '.join(faults[:5])}"
        return records


class Copying(_Program):
    """A member of a consumer group that copies a topic in transactions, which also contain the group's offsets."""

    def __init__(self, addresses: str, source: str, target: str, name: str) -> None:
        super().__init__()
        self._source = source
        self._target = target
        self._consumer = Consumer(
            {
                **QUIET,
                "bootstrap.servers": addresses,
                "group.id": "copiers",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "session.timeout.ms": 30_000,
            }
        )
        self._producer = Producer(
            {
                **QUIET,
                "bootstrap.servers": addresses,
                "transactional.id": name,
                "connections.max.idle.ms": IDLE_MS,
                "transaction.timeout.ms": TRANSACTION_TIMEOUT_MS,
            }
        )
        self.copied = 0
        self.aborted: list[str] = []

    def work(self) -> None:
        """Copy what there is, again and again."""
        _retried(lambda: self._producer.init_transactions(LIMIT_S))
        self._consumer.subscribe([self._source])
        try:
            while not self._ending.is_set():
                messages = [each for each in self._consumer.consume(1000, FETCH_WAIT_S) if each.error() is None]
                if messages:
                    self._copy(messages)
        finally:
            self._consumer.close()

    def _copy(self, messages: Sequence[Message]) -> None:
        self._producer.begin_transaction()
        try:
            for message in messages:
                partition, value = message.partition(), message.value()
                assert partition is not None
                self._producer.produce(self._target, value, partition=partition)
            offsets = self._consumer.position(self._consumer.assignment())
            group = self._consumer.consumer_group_metadata()
            _retried(lambda: self._producer.send_offsets_to_transaction(offsets, group, LIMIT_S))
            _retried(lambda: self._producer.commit_transaction(LIMIT_S))
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            self.aborted.append(str(error))
            _retried(lambda: self._producer.abort_transaction(LIMIT_S))
            self._rewind()
        else:
            self.copied += len(messages)

    def _rewind(self) -> None:
        """Read again from where the last transaction has ended."""
        assigned = self._consumer.assignment()
        if not assigned:
            return
        for place in _retried(lambda: self._consumer.committed(assigned, LIMIT_S)):
            beginning = TopicPartition(place.topic, place.partition, max(place.offset, 0))
            self._consumer.seek(beginning)


def _retried(call: Callable[[], T]) -> T:
    """What a call returns. It is repeated while the client says that this may help."""
    deadline = time.monotonic() + LIMIT_S
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > deadline:
                raise
            time.sleep(PAUSE_S)


def everything(addresses: str, topic: str) -> dict[int, list[tuple[int, int]]]:
    """Offsets and values that a ``read_committed`` consumer finds in each partition."""
    consumer = Consumer(
        {
            **QUIET,
            "bootstrap.servers": addresses,
            "group.id": "checks",
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
            "enable.partition.eof": True,
        }
    )
    found: dict[int, list[tuple[int, int]]] = defaultdict(list)
    try:
        partitions = consumer.list_topics(topic, timeout=LIMIT_S).topics[topic].partitions
        consumer.assign([TopicPartition(topic, partition, 0) for partition in partitions])
        unfinished = set(partitions)
        deadline = time.monotonic() + LIMIT_S
        while unfinished:
            assert time.monotonic() < deadline, f"no end of the partitions {unfinished}"
            for message in consumer.consume(10_000, FETCH_WAIT_S):
                partition, offset, error, value = (
                    message.partition(),
                    message.offset(),
                    message.error(),
                    message.value(),
                )
                if error is None:
                    assert partition is not None
                    assert offset is not None
                    assert value is not None
                    found[partition].append((offset, int(value)))
                elif error.code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(partition)
    finally:
        consumer.close()
    return found
