"""What the users of a simulated cluster do, and the plain model of what they have committed there."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.admin.configs import ConfigResource, ConfigType, alter_configs, describe_topic_configs
from corral.kafka.admin.group_offsets import GroupOffset, alter_group_offsets, fetch_group_offsets
from corral.kafka.admin.groups import Group, GroupType
from corral.kafka.admin.offsets import delete_records, offset_ranges
from corral.kafka.admin.topics import NewTopic, create_partitions, create_topics, delete_topics
from corral.kafka.client.errors import UnavailableError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataRequestTopic, MetadataResponse
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.simulation.move.clients import Producer, poll
from corral.simulation.move.invariants import Invariant, number_of, require
from corral.simulation.world.computer import EPOCH_MS

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
    from random import Random

    from corral.kafka.admin.offsets import OffsetRange
    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient

ORDERS: Final = "orders"
"""The groups read this topic, and nothing of it is deleted."""
COMPACTED: Final = "compacted"
STAMPED: Final = "stamped"
TRIMMED: Final = "trimmed"
EXPIRING: Final = "expiring"
REPLACED: Final = "replaced"
SETTINGS: Final[dict[str, dict[str, str]]] = {
    ORDERS: {},
    COMPACTED: {"cleanup.policy": "compact", "segment.bytes": "400", "min.cleanable.dirty.ratio": "0"},
    STAMPED: {"message.timestamp.type": "LogAppendTime"},
    TRIMMED: {},
    EXPIRING: {"segment.bytes": "400"},
    REPLACED: {},
}
READ: Final = TopicPartition(ORDERS, 0)


class Applications:
    """The producers and the administrator of one cluster. They wait out every fault, so the model is exact."""

    def __init__(
        self, client: KafkaClient, replicas: int, rng: Random, numbers: Iterator[int], tell: Callable[[str], None]
    ) -> None:
        self.client = client
        self.partitions: list[TopicPartition] = []
        self.logs: defaultdict[TopicPartition, list[Record]] = defaultdict(list)
        """What was committed, also if it is deleted by now."""
        self.former_logs: list[list[Record]] = []
        """Those of the deleted topics with the name REPLACED."""
        self._existing: set[TopicPartition] = set()
        """Partitions that were seen. No tool deletes one."""
        self._replicas = replicas
        self._rng = rng
        self._numbers = numbers
        self._tell = tell
        self._plain = Producer(client)
        self._transactional = Producer(client, "application")
        self._open: list[tuple[TopicPartition, Record]] = []

    async def _insist(self, request: Callable[[], Awaitable[Results[Any, Any]]], is_done: int | None = None) -> Any:
        """The value of a request with one key. The error ``is_done`` means that an earlier attempt has succeeded."""

        async def attempt() -> Any:
            values, errors = (await request()).split()
            for error in errors.values():
                if error.code != is_done or "deletion" in str(error):
                    raise UnavailableError(str(error))
            return next(iter(values.values()), None)

        return await self.client.retry(attempt)

    async def create(self, topic: str, *, like: str | None = None) -> None:
        """Create a topic with one partition and some records. ``like`` names another one whose settings it gets."""
        await self.create_empty(topic, NewTopic(1, self._replicas, SETTINGS[like or topic]))
        self.partitions.append(TopicPartition(topic, 0))
        await self.write(self.partitions[-1:])

    async def create_empty(self, topic: str, new: NewTopic) -> None:
        """Create a topic unless it exists."""
        topics = {topic: NewTopic(new.partitions, self._replicas, new.configs)}
        await self._insist(lambda: create_topics(self.client, topics), ErrorCode.TOPIC_ALREADY_EXISTS)

    async def produce(self, partition: TopicPartition, records: Sequence[Record]) -> None:
        """Write a batch that is not part of :attr:`logs`."""
        await self._plain.send(partition, records)

    async def delete(self, topic: str) -> None:
        """Delete a topic, and wait until it is gone."""
        self._tell(f"deletes {topic}")
        await self._insist(lambda: delete_topics(self.client, [topic]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        self._existing.clear()

    async def _send(self, producer: Producer, partition: TopicPartition) -> list[Record]:
        rng, numbers = self._rng, [next(self._numbers) for _ in range(self._rng.randint(1, 4))]
        records = [
            Record(0, EPOCH_MS, b"%d" % rng.randrange(8), rng.choice([None, b"", bytes(40)]), (("n", b"%d" % number),))
            for number in numbers
        ]
        return await producer.send(partition, records)

    async def write(self, partitions: Iterable[TopicPartition]) -> None:
        """Write a batch to each partition, outside of the transaction."""
        for partition in partitions:
            self.logs[partition] += await self._send(self._plain, partition)

    async def work(self) -> None:
        """Write some records. A transaction may stay open until a later call."""
        rng = self._rng
        for partition in self.partitions:
            if partition.topic != REPLACED and rng.random() < 0.4:
                self._open += [(partition, record) for record in await self._send(self._transactional, partition)]
        await self.write([partition for partition in self.partitions if rng.random() < 0.7])
        if rng.random() < 0.7:
            await self.end_transaction()

    async def end_transaction(self) -> None:
        """Commit or abort the open transaction, if there is one."""
        if self._open:
            commits = self._rng.random() < 0.5
            await self._transactional.end(commits=commits)
            for partition, record in self._open if commits else ():
                self.logs[partition].append(record)
                self.logs[partition].sort(key=number_of)
            self._open = []

    async def disturb(self, topic: str) -> None:
        """Do what this kind of topic is for, often before a tool has read the newest records."""
        client, partition = self.client, TopicPartition(topic, 0)
        if topic == REPLACED:
            await self.delete(topic)
            self.former_logs.append(self.logs.pop(partition))
            self.partitions.remove(partition)
            self._plain = Producer(client)
            await self.create(topic)
        elif topic == TRIMMED:
            await self.write([partition])
            first = self._rng.choice(self.logs[partition][-4:]).offset + 1
            self._tell(f"deletes the offsets of {partition} below {first}")
            await self._insist(lambda: delete_records(client, {partition: first}))
        elif topic == EXPIRING:
            resource = ConfigResource(ConfigType.TOPIC, topic)
            await self._insist(lambda: alter_configs(client, {resource: {"retention.bytes": "300"}}))
        elif topic == ORDERS and (added := TopicPartition(topic, 1)) not in self.partitions:
            self._tell(f"adds {added}")
            await self._insist(lambda: create_partitions(client, {topic: 2}), ErrorCode.INVALID_PARTITIONS)
            self.partitions.append(added)

    async def has(self, partition: TopicPartition) -> bool:
        """Whether a partition exists. The controller knows that first."""
        if partition in self._existing:
            return True
        client, wanted = self.client, MetadataRequestTopic(name=partition.topic)
        request = MetadataRequest(topics=[wanted], allow_auto_topic_creation=False)

        async def ask() -> bool:
            client.invalidate()
            response = await (await client.broker(await client.controller_id())).request(request, MetadataResponse)
            return partition.partition < len(response.topics[0].partitions)

        if exists := await client.retry(ask):
            self._existing.add(partition)
        return exists

    async def offsets(self, partition: TopicPartition) -> OffsetRange:
        """The log start offset and the high watermark."""
        offsets: OffsetRange = await self._insist(lambda: offset_ranges(self.client, [partition]))
        return offsets

    async def settings(self, topic: str) -> dict[str, str | None]:
        """The settings that are in effect."""
        entries = await self._insist(lambda: describe_topic_configs(self.client, [topic]))
        return {key: entry.value for key, entry in entries.items()}

    async def read(self, partition: TopicPartition, *, committed: bool = True) -> list[Record]:
        """All records up to the present high watermark. With ``committed`` it waits for open transactions."""
        # Only a new leader among several replicas may send an outdated high watermark, which ListOffsets would refuse.
        if self._replicas == 1 and (polled := await poll(self.client, partition, 0, committed=committed)):
            records, position, end = polled.records, polled.position, polled.high_watermark
        else:
            records, (position, end) = [], await self.offsets(partition)
        backoff = self.client.backoff()
        while position < end:
            polled = await poll(self.client, partition, position, committed=committed)
            if polled is None:
                records, (position, end) = [], await self.offsets(partition)
            else:
                records, position = records + polled.records, polled.position
            await asyncio.sleep(backoff.next() if position < end else 0)
        return records


@dataclass(slots=True)
class Consumer:
    """The only consumer of a group. It has ``auto.offset.reset=latest``, as Java's and librdkafka's have by default."""

    group: str
    reads_committed: bool
    cluster: Applications
    seen: list[int] = field(default_factory=list)
    """The numbers of the records that it has got."""

    async def commit(self, offset: int) -> None:
        """Store the group's offset."""
        group = Group(self.group, GroupType.CLASSIC)
        (await alter_group_offsets(self.cluster.client, group, {READ: GroupOffset(offset, "")})).complete()

    async def consume(self, limit: int | None = None) -> None:
        """Start at the committed offset, take some records, commit, and stop."""
        client = self.cluster.client
        stored = (await fetch_group_offsets(client, [Group(self.group, GroupType.CLASSIC)])).complete()[self.group]
        polled = await poll(client, READ, stored[READ].offset, committed=self.reads_committed) if stored else None
        if polled is None:
            await self.commit((await self.cluster.offsets(READ)).end)
            return
        taken = polled.records[:limit]
        self.seen += map(number_of, taken)
        await self.commit(polled.position if len(taken) == len(polled.records) else taken[-1].offset + 1)

    async def check(self, log: Sequence[Record], *, may_repeat: bool) -> None:
        """Read to the end, and compare all that the group has got with the committed records."""
        await self.cluster.read(READ)
        await self.consume()
        expected = dict.fromkeys(map(number_of, log))
        seen = [number for number in self.seen if self.reads_committed or number in expected]
        is_right = [*(dict.fromkeys(seen) if may_repeat else seen)] == [*expected]
        require(is_right, Invariant.GROUP, f"{self.group} has got {seen}, not {[*expected]}")
