"""The clients that run outside the cluster during all steps. None of them uses Corral's code.

A producer numbers the records of each partition of ``orders``. A consumer group copies them to ``invoices`` in
transactions, and aborts every fifth. A ZooKeeper client creates numbered znodes. So in the end each of the three must
count from 0, without a gap or a repetition, at least up to the last acknowledged number.
"""

from __future__ import annotations

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, NodeExistsError, SessionExpiredError
from kazoo.handlers.threading import KazooTimeoutError
from tests.support.waiting import wait_until
from tools.kubernetes.node import LIMIT_S
from tools.kubernetes.release import say

PARTITIONS = 5
_PAUSE_S = 1.0
_CALL_S = 60


class Application:
    """``kafka`` has the settings for librdkafka, and ``zookeeper`` the arguments for kazoo."""

    def __init__(self, kafka, zookeeper):
        # librdkafka looks for a stopped coordinator's successor only when a connection changes: its issue 5511.
        self._settings = kafka | {"log_level": 0, "reconnect.backoff.max.ms": 3000, "connections.max.idle.ms": 30_000}
        self._zookeeper = KazooClient(**zookeeper, timeout=40, connection_retry={"max_tries": -1, "max_delay": 3})
        self._is_ending = threading.Event()
        self._work = []
        self._acknowledged = []
        self._znodes = 0
        self._committed_at = time.monotonic()
        self.longest_pause_s = 0.0
        self.errors = []
        """Each of these has made the copier start again with new clients."""

    @contextmanager
    def running(self):
        """Go on after the records and znodes that exist."""
        self._acknowledged = self._count_orders()
        self._zookeeper.start(LIMIT_S)
        self._zookeeper.ensure_path("/orders")
        self._znodes = len(self._zookeeper.get_children("/orders"))
        pool = ThreadPoolExecutor()
        self._work = [pool.submit(work) for work in (self._produce, self._copy_until_the_end, self._create_znodes)]
        try:
            self.verify()
            yield self
        finally:
            self._is_ending.set()
        pool.shutdown()
        self.check()
        self._zookeeper.stop()

    def check(self):
        """Raise the error of a client that has failed."""
        for work in self._work:
            if work.done():
                work.result()

    def verify(self):
        """Wait for new acknowledgements, and then read everything again. Returns the numbers of records and znodes."""
        before = [*self._acknowledged, self._znodes]

        def has_advanced():
            self.check()
            return all(new > old for new, old in zip([*self._acknowledged, self._znodes], before, strict=True))

        wait_until(has_advanced, "each partition and the ensemble acknowledge a write", LIMIT_S)
        counts, znodes = list(self._acknowledged), self._znodes
        for topic in ("orders", "invoices"):
            for partition, numbers in enumerate(self._read(topic, counts)):
                _assert_consecutive(numbers, counts[partition], f"{topic}-{partition}")
        self._retry_zookeeper(self._zookeeper.sync_async, "/orders")
        names = self._retry_zookeeper(self._zookeeper.get_children_async, "/orders")
        _assert_consecutive(sorted(map(int, names)), znodes, "/orders")
        return sum(counts), znodes

    def _consumer(self, **settings):
        common = {"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        return closing(Consumer(self._settings | common | settings))

    def _count_orders(self):
        with self._consumer() as consumer:
            partitions = (TopicPartition("orders", partition) for partition in range(PARTITIONS))
            return [consumer.get_watermark_offsets(partition, LIMIT_S)[1] for partition in partitions]

    def _read(self, topic, counts):
        """The committed numbers of each partition, at least up to its count."""
        numbers = [[] for _ in counts]
        with self._consumer() as consumer:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])

            def has_all():
                self.check()
                for record in _consume(consumer):
                    numbers[record.partition()].append(int(record.value()))
                return all(read and read[-1] + 1 >= count for read, count in zip(numbers, counts, strict=True))

            wait_until(has_all, f"{topic} has all acknowledged records", LIMIT_S)
        return numbers

    def _produce(self):
        producer = Producer(self._settings | {"enable.idempotence": True, "message.timeout.ms": 0})
        firsts = list(self._acknowledged)

        def count(error, record):
            assert error is None, f"a record was refused: {error}"
            self._acknowledged[record.partition()] += 1

        for step in itertools.count():
            if self._is_ending.wait(_PAUSE_S / 4):
                break
            for partition, first in enumerate(firsts):
                producer.produce("orders", str(first + step), partition=partition, on_delivery=count)
            producer.poll(0)
        assert producer.flush(LIMIT_S) == 0

    def _copy_until_the_end(self):
        while not self._is_ending.wait(_PAUSE_S):
            try:
                self._copy()
            except KafkaException as error:
                self.errors.append(error.args[0].str())
                say(f"    a transaction has failed: {self.errors[-1]}")

    def _copy(self):
        producer = Producer(self._settings | {"transactional.id": "billing", "transaction.timeout.ms": 300_000})
        _retry(producer.init_transactions)
        transactions = itertools.count(1)
        with self._consumer(**{"session.timeout.ms": 120_000, "group.instance.id": "billing"}) as consumer:
            consumer.subscribe(["orders"])
            while not self._is_ending.is_set():
                if records := _consume(consumer):
                    self._copy_in_transaction(records, consumer, producer, aborts=next(transactions) % 5 == 0)

    def _copy_in_transaction(self, records, consumer, producer, *, aborts):
        producer.begin_transaction()
        for record in records:
            producer.produce("invoices", record.value(), partition=record.partition())
        ends = {record.partition(): record.offset() + 1 for record in records}
        offsets = [TopicPartition("orders", *end) for end in ends.items()]
        _retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        if aborts:
            producer.flush(_CALL_S)
            _retry(producer.abort_transaction)
            for start in {record.partition(): record.offset() for record in reversed(records)}.items():
                consumer.seek(TopicPartition("orders", *start))
        else:
            _retry(producer.commit_transaction)
            now = time.monotonic()
            self.longest_pause_s = max(self.longest_pause_s, now - self._committed_at)
            self._committed_at = now

    def _create_znodes(self):
        while not self._is_ending.wait(_PAUSE_S):
            # An attempt whose response was lost may have made it.
            with suppress(NodeExistsError):
                self._retry_zookeeper(self._zookeeper.create_async, f"/orders/{self._znodes}")
            self._znodes += 1

    def _retry_zookeeper(self, call, path):
        deadline = time.monotonic() + LIMIT_S
        while True:
            try:
                return call(path).get(timeout=_CALL_S)
            except (ConnectionLoss, SessionExpiredError, KazooTimeoutError):
                if time.monotonic() > deadline:
                    raise
                time.sleep(_PAUSE_S)


def _consume(consumer):
    """The records of one second. librdkafka itself recovers from each error that is not fatal."""
    records = consumer.consume(100_000, _PAUSE_S)
    for error in filter(None, (record.error() for record in records)):
        if error.fatal() or error.name() == "_FATAL":
            raise AssertionError(f"a consumer has ended: {error}")
    return [record for record in records if not record.error()]


def _retry(call, *arguments):
    """Repeat a transaction's call while librdkafka allows that."""
    for _ in range(4):
        try:
            return call(*arguments, _CALL_S)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
    return call(*arguments, _CALL_S)


def _assert_consecutive(numbers, count, where):
    for position, number in enumerate(numbers):
        assert number == position, f"{where} has {number} where {position} belongs: a record is lost or repeated"
    assert len(numbers) >= count, f"{where} has {len(numbers)} of {count} acknowledged records"
