"""Sarama, the Java client and librdkafka write to topics with retention and compaction: fresh records stay."""

from __future__ import annotations

import asyncio
import subprocess
import time
from typing import TYPE_CHECKING, Final

import confluent_kafka
import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.configs import (
    AlterConfigsAlterableConfig,
    AlterConfigsRequest,
    AlterConfigsResource,
)
from corral.testing import Server
from tests.support.interop.go_programs import build_go
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import CORRAL, LIMIT_S, KafkaBroker
from tests.support.interop.peers import HERE, KAFKA_JARS
from tests.support.kafka.running_broker import KafkaConnection, run, values_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


COUNT: Final = 20
HOUR_MS: Final = 3_600_000
SEGMENT_BYTES: Final = 500
POLICIES: Final = {
    "delete": {"retention_ms": -1},
    "compact": {"cleanup_policy": "compact", "min_compaction_lag_ms": HOUR_MS, "min_cleanable_dirty_ratio": 0},
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaBroker]:
    often = {"log_retention_check_interval_ms": 50, "log_initial_task_delay_ms": 0, "log_cleaner_backoff_ms": 50}
    with (
        Server() as zookeeper,
        KafkaBroker(CORRAL, zookeeper.address, tmp_path_factory.mktemp("kafka"), **often) as one,
    ):
        yield one


def output_of(*command: object) -> list[int]:
    done = subprocess.run(list(map(str, command)), check=True, stdout=subprocess.PIPE, text=True, timeout=LIMIT_S)
    return [int(line) for line in done.stdout.split()]


def with_sarama(address: str, topics: list[str], directory: Path) -> list[int]:
    program = directory / "sarama"
    build_go(HERE / "go" / "sarama", program)
    for offset, codec in enumerate(("gzip", "snappy", "lz4", "zstd")):
        assert output_of(program, address, f"{with_sarama.__name__}-codecs", codec, 1) == [offset]
    return [output_of(program, address, topic, "none", COUNT)[0] for topic in topics]


def with_java(address: str, topics: list[str], _: Path) -> list[int]:
    return output_of(*compiled("KafkaTimes", KAFKA_JARS), address, COUNT, *topics)


def with_librdkafka(address: str, topics: list[str], _: Path) -> list[int]:
    producer = confluent_kafka.Producer({"bootstrap.servers": address})
    began_ms = time.time_ns() // 1_000_000
    for topic in topics:
        for number in range(COUNT):
            producer.produce(topic, str(number), "k")
            assert not producer.flush(LIMIT_S)
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": "unused"})
    wanted = [confluent_kafka.TopicPartition(topic, 0, began_ms) for topic in topics]
    offsets = [each.offset for each in consumer.offsets_for_times(wanted, LIMIT_S)]
    consumer.close()
    return offsets


async def stored(client: KafkaConnection, topic: str) -> list[tuple[int, bytes | None]]:
    """The records from offset 2 on, once retention or compaction has removed the first one."""
    async with asyncio.timeout(LIMIT_S):
        while (first := await client.fetch(topic)).error_code != ErrorCode.OFFSET_OUT_OF_RANGE:
            if values_of(first)[0][0] > 0:
                break
            await asyncio.sleep(0.05)
    records: list[tuple[int, bytes | None]] = []
    while more := values_of(await client.fetch(topic, records[-1][0] + 1 if records else 2)):
        records += more
    return records


@pytest.mark.parametrize("write", [with_sarama, with_java, with_librdkafka])
def test_fresh_records_stay_and_are_found_by_time(
    broker: KafkaBroker, tmp_path: Path, write: Callable[[str, list[str], Path], list[int]]
) -> None:
    topics = [f"{write.__name__}-{policy}" for policy in POLICIES]

    async def test() -> None:
        async with await KafkaConnection.connect(broker.port) as client:
            for topic, settings in zip(topics, POLICIES.values(), strict=True):
                # Nothing expires until the old records and the fresh ones share a segment.
                await client.create_topic(topic, segment_bytes=SEGMENT_BYTES, segment_ms=2**62, **settings)
                await client.produce(topic, bytes(190), bytes(190))
                await client.produce(topic, b"old")
            await client.create_topic(f"{write.__name__}-codecs")
            assert write(broker.address, topics, tmp_path) == [3, 3]
            retention = AlterConfigsAlterableConfig(name="retention.ms", value=str(HOUR_MS))
            resource = AlterConfigsResource(resource_type=2, resource_name=topics[0], configs=[retention])
            assert not (await client.ask(AlterConfigsRequest(resources=[resource]), 1)).responses[0].error_code
            for topic in topics:
                assert await stored(client, topic) == [(2, b"old")] + [(3 + at, b"%d" % at) for at in range(COUNT)]

    run(test())
