"""Coordinators of transactions and groups on three brokers: each partition, group and transaction has another one."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from itertools import product
from pathlib import Path
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import KafkaError
from confluent_kafka import Consumer, KafkaException

from corral.kafka.admin.group_offsets import fetch_group_offsets
from corral.kafka.admin.groups import Group, GroupType
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.properties import ClientProperties
from corral.kafka.protocol.messages.data import PartitionProduceData, ProduceRequest, TopicProduceData
from corral.kafka.protocol.messages.transactions import EndTxnRequest, InitProducerIdRequest, WriteTxnMarkersRequest
from corral.kafka.records.batch import TRANSACTIONAL, Record, build_batch
from corral.kafka.server.broker import Broker
from tests.support.kafka.running_broker import KafkaConnection, run
from tests.support.kafka.three_brokers import Brokers, three_brokers
from tests.support.waiting import LIMIT_S, until

TRANSACTIONS = "__transaction_state"


async def create_topics(brokers: Brokers, *names: str) -> None:
    """Each has three partitions on three brokers."""
    admin = AIOKafkaAdminClient(bootstrap_servers=brokers.bootstrap)
    await admin.start()
    await admin.create_topics([NewTopic(name, 3, 3) for name in names])
    await admin.close()
    await until(lambda: all(brokers.has_leader(name, index) for name in names for index in range(3)))


async def delete_topic(brokers: Brokers, name: str) -> None:
    admin = AIOKafkaAdminClient(bootstrap_servers=brokers.bootstrap)
    await admin.start()
    await admin.delete_topics([name])
    await admin.close()


async def read_committed(brokers: Brokers, topic: str, count: int) -> list[bytes]:
    """The first records of a topic that consumers of committed transactions see."""
    consumer = AIOKafkaConsumer(
        topic,
        bootstrap_servers=brokers.bootstrap,
        isolation_level="read_committed",
        auto_offset_reset="earliest",
    )
    async with asyncio.timeout(90), consumer:
        return [(await consumer.getone()).value for _ in range(count)]


async def committed(brokers: Brokers, group_id: str, partition: TopicPartition) -> int:
    """A commit returns before its markers are written. aiokafka cannot ask for stable offsets (KIP-447)."""
    async with KafkaClient(ClientProperties(bootstrap_servers=brokers.bootstrap)) as client:
        groups = await fetch_group_offsets(
            client, [Group(group_id, GroupType.CLASSIC)], retry_s=LIMIT_S, require_stable=True
        )
    return groups.complete()[group_id][partition].offset


def test_transactions_over_several_brokers(tmp_path: Path) -> None:
    """Four producers write to the partitions of all brokers, and commit the offsets of groups with them."""

    async def write(brokers: Brokers, number: int) -> None:
        producer = AIOKafkaProducer(bootstrap_servers=brokers.bootstrap, transactional_id=f"x{number}")
        async with producer:
            for round_ in range(3):
                await producer.begin_transaction()
                for partition in range(3):
                    await producer.send_and_wait("out", b"%d-%d" % (number, round_), partition=partition)
                await producer.send_offsets_to_transaction({TopicPartition("in", 0): round_ + 1}, f"g{number}")
                if round_ == 1:
                    await producer.abort_transaction()
                else:
                    await producer.commit_transaction()

    async def test() -> None:
        async with three_brokers(tmp_path) as brokers:
            await create_topics(brokers, "in", "out")
            await asyncio.gather(*(write(brokers, number) for number in range(4)))
            values = await read_committed(brokers, "out", 4 * 3 * 2)
            assert sorted(values) == sorted(b"%d-%d" % pair for pair in product(range(4), (0, 2)) for _ in range(3))
            for number in range(4):
                assert await committed(brokers, f"g{number}", TopicPartition("in", 0)) == 3
            groups = [group for broker in brokers.running.values() for group in broker.groups.all_groups()]
            assert any(group.offsets.by_topic for group in groups)
            await delete_topic(brokers, "in")
            # Each coordinator forgets the offsets of its groups.
            await until(lambda: not any(group.offsets.by_topic for group in groups))

    run(test())


def produce_request(producer: tuple[int, int], transactional_id: str, sequence: int, value: bytes) -> ProduceRequest:
    batch = build_batch(
        [Record(0, 1000, None, value)],
        attributes=TRANSACTIONAL,
        producer_id=producer[0],
        producer_epoch=producer[1],
        base_sequence=sequence,
    )
    data = TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=batch)])
    return ProduceRequest(transactional_id=transactional_id, acks=-1, timeout_ms=30_000, topic_data=[data])


async def connect(brokers: Brokers, broker_id: int) -> KafkaConnection:
    return KafkaConnection(*await asyncio.open_connection("127.0.0.1", brokers[broker_id].port))


async def ask_again(client: KafkaConnection, request: Any, version: int, *transient: int) -> Any:
    """Repeat a request while its answer has one of these errors."""
    async with asyncio.timeout(90):
        while (answer := await client.ask(request, version)).error_code in transient:
            await asyncio.sleep(0.02)
    return answer


def delay_markers(broker: Broker) -> None:
    """Let the ends of transactions from other brokers take effect a little later."""
    handlers: Any = broker.serving.dispatcher._table
    write = handlers[WriteTxnMarkersRequest.API_KEY]

    def write_later(*arguments: object) -> None:
        asyncio.get_running_loop().call_later(0.03, write, *arguments)

    handlers[WriteTxnMarkersRequest.API_KEY] = write_later


def test_records_add_their_partition_at_another_broker(tmp_path: Path) -> None:
    """The second protocol, several requests in flight, and a late one from the transaction before."""

    async def test() -> None:
        async with three_brokers(tmp_path) as brokers:
            await create_topics(brokers, "t")
            # The first use creates the topic of the coordinators.
            async with AIOKafkaProducer(bootstrap_servers=brokers.bootstrap, transactional_id="first"):
                pass
            leader = brokers.leader("t")
            names = (f"x{number}" for number in range(100))
            partition_of = brokers[leader].serving.coordinators.transactions.coordinator.partition_of
            name = next(each for each in names if brokers.leader(TRANSACTIONS, partition_of(each)) != leader)
            coordinator = await connect(brokers, brokers.leader(TRANSACTIONS, partition_of(name)))
            client = await connect(brokers, leader)
            begin = InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=60_000)
            begun = await ask_again(coordinator, begin, 4, 14, 15, 16)
            producer = begun.producer_id, begun.producer_epoch
            for round_ in range(2):
                requests = [produce_request(producer, name, number, b"%d-%d" % (round_, number)) for number in range(5)]
                numbers = [client.send(request, 12) for request in requests]
                answers = [await client.receive(requests[0], 12, number) for number in numbers]
                results = [answer.responses[0].partition_responses[0] for answer in answers]
                assert [(each.error_code, each.base_offset) for each in results] == [
                    (0, 6 * round_ + number) for number in range(5)
                ]
                end = EndTxnRequest(
                    transactional_id=name, producer_id=producer[0], producer_epoch=producer[1], committed=True
                )
                ended = await ask_again(coordinator, end, 5, 51)
                assert ended.error_code == 0
                replica = brokers[leader].replicas.find("t", 0)
                await until(lambda replica=replica, end=6 * round_ + 6: replica.last_stable_offset == end)
                late = await client.ask(produce_request(producer, name, 5, b"late"), 12)
                assert late.responses[0].partition_responses[0].error_code == 47
                producer = ended.producer_id, ended.producer_epoch
            delay_markers(brokers[leader])
            for number in range(20):
                # The next transaction begins while the end of the one before is still on its way to the partition.
                request = produce_request(producer, name, 0, b"%d" % number)
                while (result := (await client.ask(request, 12)).responses[0].partition_responses[0]).error_code == 51:
                    await asyncio.sleep(0.01)
                assert result.error_code == 0
                end = EndTxnRequest(
                    transactional_id=name,
                    producer_id=producer[0],
                    producer_epoch=producer[1],
                    committed=number % 2 == 0,
                )
                ended = await ask_again(coordinator, end, 5, 51)
                producer = ended.producer_id, ended.producer_epoch
            # Flink commits by another producer, which uses the first protocol.
            request = produce_request(producer, name, 0, b"last")
            while (result := (await client.ask(request, 12)).responses[0].partition_responses[0]).error_code == 51:
                await asyncio.sleep(0.01)
            end = EndTxnRequest(
                transactional_id=name, producer_id=producer[0], producer_epoch=producer[1], committed=True
            )
            assert (await ask_again(coordinator, end, 4, 51)).error_code == 0
            values = await read_committed(brokers, "t", 21)
            assert values[:10] == [b"%d-%d" % pair for pair in product(range(2), range(5))]
            assert values[10:] == [*(b"%d" % number for number in range(0, 20, 2)), b"last"]
            client.writer.close()
            coordinator.writer.close()

    run(test())


class Writer:
    """Writes transactions, each with one value for every partition of ``out``, until it is told to stop."""

    def __init__(self, brokers: Brokers, name: str) -> None:
        self.brokers = brokers
        self.name = name
        self.committed: set[bytes] = set()
        self.unsure: set[bytes] = set()
        """The answer to the commit was an error."""
        self.must_stop = False

    async def run(self) -> None:
        number = 0
        while not self.must_stop:
            producer = AIOKafkaProducer(bootstrap_servers=self.brokers.bootstrap, transactional_id=self.name)
            try:
                async with producer:
                    while not self.must_stop:
                        number += 1
                        await self.write(producer, f"{self.name}-{number}".encode(), number)
            except KafkaError:
                await asyncio.sleep(0.1)

    async def write(self, producer: AIOKafkaProducer, value: bytes, number: int) -> None:
        await producer.begin_transaction()
        for partition in range(3):
            await producer.send_and_wait("out", value, partition=partition)
        await producer.send_offsets_to_transaction({TopicPartition("in", 0): number}, self.name)
        if number % 4 == 3:
            await producer.abort_transaction()
            return
        self.unsure.add(value)
        await producer.commit_transaction()
        self.unsure.remove(value)
        self.committed.add(value)


class Member(threading.Thread):
    """Reads committed records of ``out`` in a group, and commits each offset."""

    def __init__(self, brokers: Brokers, protocol: str) -> None:
        super().__init__(daemon=True)
        timeouts = {"session.timeout.ms": 30_000, "heartbeat.interval.ms": 300} if protocol == "classic" else {}
        self.consumer = Consumer(
            {
                "bootstrap.servers": brokers.bootstrap,
                "group.id": protocol,
                "group.protocol": protocol,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "log_level": 0,
                **timeouts,
            }
        )
        self.found: Counter[bytes] = Counter()
        self.offsets: dict[int, int] = {}
        """After the last commit that was answered, by partition."""
        self.must_stop = False

    def run(self) -> None:
        self.consumer.subscribe(["out"])
        while not self.must_stop:
            message = self.consumer.poll(0.1)
            if message is None or message.error():
                continue
            self.found[message.value()] += 1
            try:
                self.consumer.commit(message, asynchronous=False)
            except KafkaException:
                continue  # the record may come again
            self.offsets[message.partition()] = message.offset() + 1
        self.consumer.close()


async def replace_brokers(brokers: Brokers, writers: list[Writer], members: list[Member]) -> None:
    """Two of them die and come back, one after the other. Meanwhile everybody must get on."""

    def progress() -> list[int]:
        return [len(writer.committed) for writer in writers] + [member.found.total() for member in members]

    def has_grown(before: list[int]) -> bool:
        return all(now > then + 5 for now, then in zip(progress(), before, strict=True))

    for victim in (1, 2):
        before = progress()
        await until(lambda before=before: has_grown(before))
        await brokers.crash(victim)
        before = progress()
        await until(lambda before=before: has_grown(before))
        await brokers.start(victim)
        await until(brokers.are_in_sync)


def test_clients_go_on_while_coordinators_move(tmp_path: Path) -> None:
    """Brokers die in the middle of transactions, heartbeats and commits."""

    async def test() -> None:
        async with three_brokers(tmp_path) as brokers:
            await create_topics(brokers, "in", "out")
            writers = [Writer(brokers, name) for name in ("a", "b", "c")]
            tasks = [asyncio.create_task(writer.run()) for writer in writers]
            members = [Member(brokers, protocol) for protocol in ("classic", "consumer")]
            for member in members:
                member.start()
            try:
                await replace_brokers(brokers, writers, members)
                for writer in writers:
                    writer.must_stop = True
                async with asyncio.timeout(90):
                    await asyncio.gather(*tasks)
                written = set().union(*(writer.committed for writer in writers))
                await until(lambda: all(member.found[value] >= 3 for member in members for value in written))
            finally:
                for task in tasks:
                    task.cancel()
                for member in members:
                    member.must_stop = True
                    await asyncio.to_thread(member.join, 60)
            unsure = set().union(*(writer.unsure for writer in writers))
            for member, group_id in zip(members, ("classic", "consumer"), strict=True):
                assert member.found.keys() <= written | unsure
                for partition, offset in member.offsets.items():
                    assert await committed(brokers, group_id, TopicPartition("out", partition)) == offset

    run(test())
