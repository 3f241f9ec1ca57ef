"""Kafka Streams: applications that keep their state in topics, and write results exactly once."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import time
from collections import Counter, defaultdict
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from corral.kafka.protocol.messages.groups import DescribeGroupsRequest, LeaveGroupRequest
from corral.kafka.protocol.messages.streams_groups import StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest
from corral.kafka.protocol.messages.transactions import InitProducerIdRequest, ListTransactionsRequest
from corral.testing import Server
from tests.support.interop.java_programs import classes_of
from tests.support.interop.kafka_brokers import CORRAL, LIMIT_S, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.kafka.running_broker import KafkaConnection
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

NEWEST_JARS: Final = KAFKA_JARS.with_name("kafka-4")
LINE: Final = "to be or not to be that is the question"


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[KafkaBroker]:
    limits = {f"group_streams_{limit}heartbeat_interval_ms": 1000 for limit in ("", "min_")}
    with (
        Server(in_process=False) as zookeeper,
        KafkaBroker(
            CORRAL, f"{zookeeper.address}{tmp_path}", tmp_path, group_streams_num_standby_replicas=1, **limits
        ) as made,
    ):
        yield made


class Results:
    """What a reader of committed records sees of the counts of each word, in order."""

    def __init__(self, broker: KafkaBroker) -> None:
        self.counts: defaultdict[str, list[int]] = defaultdict(list)
        settings = {"group.id": "results", "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        self._consumer = Consumer({"bootstrap.servers": broker.address, **settings})
        self._consumer.subscribe(["counts"])

    def read_until(self, condition: Callable[[], bool]) -> None:
        limit = time.monotonic() + LIMIT_S
        while not condition():
            assert time.monotonic() < limit, self.counts
            for message in self._consumer.consume(500, 0.2):
                assert not message.error(), message.error()
                self.counts[message.key().decode()].append(int(message.value()))

    def close(self) -> None:
        self._consumer.close()


class Instance:
    """One process of the application."""

    def __init__(self, program: list[str], broker: KafkaBroker, directory: Path, protocol: str) -> None:
        directory.mkdir()
        with (directory / "output").open("ab") as output:
            command = [*program, "KafkaWords", broker.address, str(directory / "state"), protocol]
            self._process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)

    def end(self, number: signal.Signals) -> None:
        self._process.send_signal(number)
        self._process.wait(LIMIT_S)


class Coordinator:
    """Does at once what the broker would do when the long timeouts of a dead instance expire."""

    def __init__(self, broker: KafkaBroker, protocol: str) -> None:
        self._port = broker.port
        self._is_classic = protocol == "classic"

    def members(self) -> list[str]:
        classic, streams = DescribeGroupsRequest(groups=["words"]), StreamsGroupDescribeRequest(group_ids=["words"])
        return [each.member_id for each in self._ask(classic if self._is_classic else streams).groups[0].members]

    def remove(self, member_id: str) -> None:
        classic = LeaveGroupRequest(group_id="words", member_id=member_id)
        streams = StreamsGroupHeartbeatRequest(group_id="words", member_id=member_id, member_epoch=-1)
        self._ask(classic if self._is_classic else streams)
        assert member_id not in self.members()

    def transactional_ids(self) -> list[str]:
        return [each.transactional_id for each in self._ask(ListTransactionsRequest()).transaction_states]

    def fence(self, transactional_id: str) -> None:
        request = InitProducerIdRequest(transactional_id=transactional_id, transaction_timeout_ms=60_000)
        wait_until(lambda: not self._ask(request).error_code, "the open transaction is aborted")

    def _ask(self, request: Any) -> Any:
        async def ask() -> Any:
            async with await KafkaConnection.connect(self._port) as client:
                return await client.ask(request, 0)

        return asyncio.run(ask())


# CI has the streams protocol in test_takeover.py.
@pytest.mark.parametrize("protocol", ["classic", pytest.param("streams", marks=pytest.mark.soak)])
def test_an_application_with_an_instance_that_is_killed(broker: KafkaBroker, tmp_path: Path, protocol: str) -> None:
    """Each word is counted once, also if another instance takes over. Then the application can be reset."""
    program = java(NEWEST_JARS, classes_of("KafkaWords", NEWEST_JARS))
    admin = AdminClient({"bootstrap.servers": broker.address})
    for created in admin.create_topics([NewTopic(name, 2, 1) for name in ("lines", "counts")]).values():
        created.result(LIMIT_S)
    producer = Producer({"bootstrap.servers": broker.address})
    expected: Counter[str] = Counter()

    def write(lines: int) -> None:
        for number in range(lines):
            producer.produce("lines", LINE, str(number))
            expected.update(LINE.split())
        assert producer.flush(LIMIT_S) == 0

    instances, coordinator = [], Coordinator(broker, protocol)
    with closing(Results(broker)) as results:
        try:
            instances.append(Instance(program, broker, tmp_path / "first", protocol))
            write(1)
            wait_until(coordinator.transactional_ids, "the first instance has its tasks", LIMIT_S)
            (member_id,), (transactional_id,) = coordinator.members(), coordinator.transactional_ids()
            instances.append(Instance(program, broker, tmp_path / "second", protocol))
            wait_until(lambda: len(coordinator.members()) == 2, "the second instance has joined", LIMIT_S)
            write(300)
            results.read_until(lambda: sum(map(len, results.counts.values())) > len(LINE.split()))
            instances[0].end(signal.SIGKILL)
            write(300)
            coordinator.remove(member_id)
            coordinator.fence(transactional_id)
            results.read_until(lambda: {word: len(found) for word, found in results.counts.items()} == expected)
            assert results.counts == {word: [*range(1, count + 1)] for word, count in expected.items()}
        finally:
            for instance in instances:
                instance.end(signal.SIGTERM)

    made = {name for name in admin.list_topics(timeout=LIMIT_S).topics if name.startswith("words-")}
    assert made == {"words-words-repartition", "words-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog"}
    for member_id in coordinator.members():
        coordinator.remove(member_id)
    reset = ["org.apache.kafka.tools.StreamsResetter", "--bootstrap-server", broker.address]
    arguments = ["--application-id", "words", "--input-topics", "lines"]
    for _ in range(3):  # The tool allows its first request only 10 s.
        done = subprocess.run([*program, *reset, *arguments], check=False, stderr=subprocess.PIPE, timeout=LIMIT_S)
        if done.returncode == 0 or b"TimeoutException" not in done.stderr:
            break
    assert done.returncode == 0, done.stderr
    assert made.isdisjoint(admin.list_topics(timeout=LIMIT_S).topics)
