"""Keeps a cluster's logs changing in all legitimate ways: compaction, retention, transactions and reassignments."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.offsets import delete_records, offset_ranges
from corral.kafka.admin.replicas import alter_reassignments, elect_leaders
from corral.kafka.admin.topics import NewTopic, create_topics
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.kafka.client.properties import ClientProperties
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.simulation.move.clients import Producer

if TYPE_CHECKING:
    import random
    from collections.abc import AsyncIterator

BROKER_SETTINGS = {
    "log.cleaner.backoff.ms": "500",
    "log.retention.check.interval.ms": "1000",
    "log.initial.task.delay.ms": "0",
    "log.segment.delete.delay.ms": "1000",
}
_COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "30000"}
TOPICS = {
    "expiring": {"retention.ms": "8000"},
    "sized": {"retention.ms": "-1", "retention.bytes": "4000"},
    "trimmed": {"retention.ms": "-1"},
    "compacted": _COMPACTED,
    "both": _COMPACTED | {"cleanup.policy": "compact,delete", "retention.ms": "15000"},
}


async def _produce(client: KafkaClient, rng: random.Random, transactional_id: str | None) -> None:
    producer = Producer(client, transactional_id)
    while True:
        try:
            for _ in range(rng.randint(1, 4)):
                values = [None if rng.random() < 0.2 else rng.randbytes(40) for _ in range(rng.randint(1, 6))]
                records = [Record(0, int(time.time() * 1000), b"k%d" % rng.randrange(60), value) for value in values]
                await producer.send(TopicPartition(rng.choice([*TOPICS, "compacted"]), 0), records)
                await asyncio.sleep(rng.random() * 0.4)
            if transactional_id:
                await producer.end(commits=rng.random() < 0.7)
        except ClientError:
            producer = Producer(client, transactional_id)
            await asyncio.sleep(0.2)


async def _administer(client: KafkaClient, rng: random.Random) -> None:
    while True:
        await asyncio.sleep(rng.uniform(1, 4))
        partition, trimmed = TopicPartition(rng.choice(list(TOPICS)), 0), TopicPartition("trimmed", 0)
        # Not right after the election: Apache's old leader may still take the request, delete alone, and respond only
        # at the timeout. The replicas really differ until the client repeats the request.
        with suppress(ClientError):
            first, end = (await offset_ranges(client, [trimmed])).complete()[trimmed]
            (await delete_records(client, {trimmed: rng.randint(first, (first + end) // 2)})).split()
        with suppress(ClientError):
            brokers = list((await describe_cluster(client, with_topics=False)).brokers)
            if len(brokers) >= 3:
                (await alter_reassignments(client, {partition: rng.sample(brokers, 3)})).split()
            (await elect_leaders(client, [TopicPartition(name, 0) for name in TOPICS])).split()


@asynccontextmanager
async def churn(address: str, rng: random.Random) -> AsyncIterator[None]:
    """Create :data:`TOPICS`, and change them while the block runs. The brokers need :data:`BROKER_SETTINGS`."""
    async with KafkaClient(ClientProperties(bootstrap_servers=address), rng=rng) as client:
        topics = {name: NewTopic(1, 3, {"segment.ms": "1500", **settings}) for name, settings in TOPICS.items()}
        (await create_topics(client, topics)).complete()
        work = [_produce(client, rng, name) for name in (None, "first", "second")] + [_administer(client, rng)]
        tasks = [asyncio.create_task(each) for each in work]
        try:
            yield
        finally:
            failed = [task for task in tasks if not task.cancel()]
            await asyncio.wait(tasks)
        for task in failed:
            task.result()
