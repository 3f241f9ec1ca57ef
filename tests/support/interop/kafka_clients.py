"""Kafka's clients for Python behind one interface, so that one test covers all of them."""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from typing import Any, ClassVar, NamedTuple

import aiokafka
import aiokafka.admin
import confluent_kafka
import confluent_kafka.admin
import kafka
import kafka.admin

POLL_S = 0.1


class Record(NamedTuple):
    key: bytes
    value: bytes
    headers: list[tuple[str, bytes]]


class GroupMember(ABC):
    """A consumer that subscribes to one topic, begins at the oldest record and commits only when asked."""

    @abstractmethod
    def poll(self) -> list[Record]:
        """Return the records that arrive within a tenth of a second."""

    @abstractmethod
    def partitions(self) -> set[int]: ...

    @abstractmethod
    def commit(self) -> None:
        """Commit the positions after the polled records."""

    @abstractmethod
    def close(self) -> None: ...


class Client(ABC):
    member: ClassVar[type[Any]]

    def __init__(self, address: str) -> None:
        self.address = address

    def join(self, group: str, topic: str) -> GroupMember:
        joined: GroupMember = self.member(self.address, group, topic)
        return joined

    @abstractmethod
    def produce(self, topic: str, records: list[Record], acks: int, codec: str) -> None:
        """Send the records with a producer of their own, and close it. ``acks`` is -1 for all replicas."""

    @abstractmethod
    def create_topic(self, topic: str, partitions: int) -> None: ...

    @abstractmethod
    def grow_topic(self, topic: str, partitions: int) -> None: ...

    @abstractmethod
    def delete_topic(self, topic: str) -> None: ...

    @abstractmethod
    def topics(self) -> dict[str, int]:
        """Return the number of partitions of each topic."""


class ConfluentMember(GroupMember):
    def __init__(self, address: str, group: str, topic: str) -> None:
        settings = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "heartbeat.interval.ms": 100}
        self._consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": group, **settings})
        self._consumer.subscribe([topic])

    def poll(self) -> list[Record]:
        messages = self._consumer.consume(1000, POLL_S)
        assert not any(message.error() for message in messages)
        return [Record(message.key(), message.value(), message.headers() or []) for message in messages]

    def partitions(self) -> set[int]:
        return {each.partition for each in self._consumer.assignment()}

    def commit(self) -> None:
        self._consumer.commit(asynchronous=False)

    def close(self) -> None:
        self._consumer.close()


class ConfluentClient(Client):
    member = ConfluentMember

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self._admin = confluent_kafka.admin.AdminClient({"bootstrap.servers": address})

    def produce(self, topic: str, records: list[Record], acks: int, codec: str) -> None:
        settings = {"bootstrap.servers": self.address, "acks": acks, "compression.type": codec}
        producer = confluent_kafka.Producer(settings)
        for record in records:
            producer.produce(topic, record.value, record.key, headers=record.headers)
        assert producer.flush(30) == 0

    def create_topic(self, topic: str, partitions: int) -> None:
        self._admin.create_topics([confluent_kafka.admin.NewTopic(topic, partitions, 1)])[topic].result()

    def grow_topic(self, topic: str, partitions: int) -> None:
        self._admin.create_partitions([confluent_kafka.admin.NewPartitions(topic, partitions)])[topic].result()

    def delete_topic(self, topic: str) -> None:
        self._admin.delete_topics([topic])[topic].result()

    def topics(self) -> dict[str, int]:
        found = self._admin.list_topics(timeout=30).topics
        return {name: len(topic.partitions) for name, topic in found.items()}


class KafkaPythonMember(GroupMember):
    def __init__(self, address: str, group: str, topic: str) -> None:
        self._consumer = kafka.KafkaConsumer(
            topic,
            bootstrap_servers=address,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            heartbeat_interval_ms=100,
        )

    def poll(self) -> list[Record]:
        # kafka-python 3.0.12 forgets what it is assigned if it joins a group just after `poll` has given up. It reads
        # the metadata after 100 ms, and joins then: a poll of 100 ms meets that moment.
        found = self._consumer.poll(timeout_ms=1000)
        return [Record(each.key, each.value, list(each.headers)) for part in found.values() for each in part]

    def partitions(self) -> set[int]:
        return {each.partition for each in self._consumer.assignment()}

    def commit(self) -> None:
        self._consumer.commit()

    def close(self) -> None:
        self._consumer.close()


class KafkaPythonClient(Client):
    member = KafkaPythonMember

    def produce(self, topic: str, records: list[Record], acks: int, codec: str) -> None:
        producer = kafka.KafkaProducer(
            bootstrap_servers=self.address,
            acks=acks,
            enable_idempotence=acks == -1,
            compression_type=None if codec == "none" else codec,
        )
        sent = [producer.send(topic, record.value, record.key, record.headers) for record in records]
        for each in sent:
            each.get(30)
        producer.close()

    def _admin(self, method: str, *arguments: object) -> Any:
        admin = kafka.KafkaAdminClient(bootstrap_servers=self.address)
        try:
            return getattr(admin, method)(*arguments)
        finally:
            admin.close()

    def create_topic(self, topic: str, partitions: int) -> None:
        self._admin("create_topics", [kafka.admin.NewTopic(topic, partitions, 1)])

    def grow_topic(self, topic: str, partitions: int) -> None:
        self._admin("create_partitions", {topic: kafka.admin.NewPartitions(partitions)})

    def delete_topic(self, topic: str) -> None:
        self._admin("delete_topics", [topic])

    def topics(self) -> dict[str, int]:
        return {topic["name"]: len(topic["partitions"]) for topic in self._admin("describe_topics")}


class AiokafkaMember(GroupMember):
    """Its event loop runs in a thread, so that it sends heartbeats between calls."""

    def __init__(self, address: str, group: str, topic: str) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._consumer = self._run(self._start(address, group, topic))

    def _run(self, call: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(call, self._loop).result(30)

    @staticmethod
    async def _start(address: str, group: str, topic: str) -> Any:
        consumer = aiokafka.AIOKafkaConsumer(
            topic,
            bootstrap_servers=address,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            heartbeat_interval_ms=100,
            session_timeout_ms=45_000,
        )
        await consumer.start()
        return consumer

    def poll(self) -> list[Record]:
        found = self._run(self._consumer.getmany(timeout_ms=int(POLL_S * 1000)))
        return [Record(each.key, each.value, list(each.headers)) for part in found.values() for each in part]

    def partitions(self) -> set[int]:
        return {each.partition for each in self._consumer.assignment()}

    def commit(self) -> None:
        self._run(self._consumer.commit())

    def close(self) -> None:
        self._run(self._consumer.stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class AiokafkaClient(Client):
    member = AiokafkaMember

    def produce(self, topic: str, records: list[Record], acks: int, codec: str) -> None:
        asyncio.run(self._produce(topic, records, acks, codec))

    async def _produce(self, topic: str, records: list[Record], acks: int, codec: str) -> None:
        compression = None if codec == "none" else codec
        async with aiokafka.AIOKafkaProducer(
            bootstrap_servers=self.address, acks=acks, compression_type=compression
        ) as producer:
            for record in records:
                await producer.send_and_wait(topic, record.value, record.key, headers=record.headers)

    def _admin(self, method: str, *arguments: object) -> Any:
        async def call() -> Any:
            admin = aiokafka.admin.AIOKafkaAdminClient(bootstrap_servers=self.address)
            await admin.start()
            try:
                return await getattr(admin, method)(*arguments)
            finally:
                await admin.close()

        return asyncio.run(call())

    def create_topic(self, topic: str, partitions: int) -> None:
        self._admin("create_topics", [aiokafka.admin.NewTopic(topic, partitions, 1)])

    def grow_topic(self, topic: str, partitions: int) -> None:
        self._admin("create_partitions", {topic: aiokafka.admin.NewPartitions(partitions)})

    def delete_topic(self, topic: str) -> None:
        self._admin("delete_topics", [topic])

    def topics(self) -> dict[str, int]:
        return {topic["topic"]: len(topic["partitions"]) for topic in self._admin("describe_topics")}


CLIENTS = {"aiokafka": AiokafkaClient, "confluent-kafka": ConfluentClient, "kafka-python": KafkaPythonClient}
