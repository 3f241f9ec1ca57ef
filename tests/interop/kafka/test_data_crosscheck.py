"""The same requests about records go to Apache's broker and to Corral's, valid and invalid ones: the answers agree."""

from __future__ import annotations

import asyncio
import random
import struct
from collections.abc import Callable, Iterator
from typing import Any, Final

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import data
from corral.kafka.protocol.schema import Message, Struct
from corral.kafka.records.batch import CRC_START, TRANSACTIONAL, BatchHeader, Codec, Record, build_batch, checksum
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import LOOPBACK
from tests.support.kafka.batch_requests import look_up, outcomes, request_of
from tests.support.kafka.odd_batches import CASES, NOW_MS, packed, record
from tests.support.kafka.running_broker import KafkaConnection, fetch_request
from tests.support.waiting import OUTSIDE_LIMIT_S

TOPICS: Final = ("plain", "compacted", "stamped", "small")
ANY = -1


@pytest.fixture(scope="module")
def brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[KafkaBroker, KafkaBroker]]:
    """Apache's and ours, each with a coordination service of its own."""
    with Server() as one, Server() as two:
        # The records are old, so they and their producers would expire at different times.
        settings = {"log_retention_ms": -1, "producer_id_expiration_check_interval_ms": 86_400_000}
        apache = KafkaBroker(APACHE, one.address, tmp_path_factory.mktemp("apache"), **settings)
        ours = KafkaBroker(CORRAL, two.address, tmp_path_factory.mktemp("corral"), **settings)
        with apache, ours:
            yield apache, ours


async def connect(broker: KafkaBroker) -> KafkaConnection:
    return KafkaConnection(*await asyncio.open_connection(LOOPBACK, broker.port))


def batch(chance: random.Random) -> bytes:
    """A record batch, more or less."""
    size = chance.choice([1, 1, 2, 5])
    codec = chance.choice([Codec.NONE, Codec.NONE, Codec.GZIP, Codec.SNAPPY, Codec.LZ4, Codec.ZSTD])
    has_keys = chance.random() < 0.7
    records = [Record(at, 1_700_000_000_000 + at, b"k%d" % at if has_keys else None, b"v" * 10) for at in range(size)]
    producer: dict[str, Any] = {}
    if chance.random() < 0.2:
        producer = {
            "producer_id": 1000,
            "producer_epoch": chance.choice([0, 1]),
            "base_sequence": chance.choice([0, 7]),
        }
    whole = bytearray(build_batch(records, codec=codec, **producer))
    match chance.randrange(11):
        case 0:
            whole[-1] ^= 1
            return bytes(whole)  # with a wrong checksum
        case 1:
            struct.pack_into(">q", whole, 0, 5)  # a base offset
        case 2:
            struct.pack_into(">i", whole, 57, size + 1)
        case 3:
            whole[16] = chance.choice([0, 1, 3])
        case 4:
            struct.pack_into(">i", whole, 23, size)
        case 5:
            whole[22] |= 0x20  # control
        case 6:
            whole = whole[: chance.randrange(len(whole))]
        case 7:
            whole += build_batch(records)
    if len(whole) > CRC_START and chance.random() < 0.8:
        struct.pack_into(">I", whole, 17, checksum(whole))
    return bytes(whole)


def produce(chance: random.Random) -> tuple[Message, int]:
    topic = chance.choice([*TOPICS, "missing"])
    content = data.PartitionProduceData(index=chance.choice([0, 0, 0, 1, 9]), records=batch(chance))
    request = data.ProduceRequest(
        acks=chance.choice([-1, -1, 1, 1, 2]),
        timeout_ms=30_000,
        topic_data=[data.TopicProduceData(name=topic, partition_data=[content])],
    )
    return request, chance.randint(3, 11)


def fetch(chance: random.Random) -> tuple[Message, int]:
    version = chance.randint(4, 12)
    request = fetch_request(
        chance.choice([*TOPICS, "missing"]),
        chance.choice([0, 0, 1, 3, 1000, -1]),
        chance.choice([0, 0, 1, 9]),
        chance.choice([0, 1, 200, 1 << 20]),
        isolation_level=chance.choice([0, 1]),
        max_bytes=chance.choice([0, 1, 200, 1 << 20]),
    )
    if version >= 9:
        request.topics[0].partitions[0].current_leader_epoch = chance.choice([-1, -1, 0, 5])
    return request, version


def list_offsets(chance: random.Random) -> tuple[Message, int]:
    version = chance.randint(1, 9)
    wanted = data.ListOffsetsPartition(
        partition_index=chance.choice([0, 1, 9]),
        timestamp=chance.choice([-1, -2, -3 if version >= 7 else -1, 0, 1_700_000_000_001, 1_800_000_000_000]),
        current_leader_epoch=chance.choice([-1, 0, 5]) if version >= 4 else -1,
    )
    # The broker's own timestamps differ, and Apache's finds the newest record even after it was deleted.
    topics = {-1: (*TOPICS, "missing"), -2: (*TOPICS, "missing"), -3: ("compacted",)}.get(
        wanted.timestamp, ("plain", "compacted")
    )
    topic = data.ListOffsetsTopic(name=chance.choice(topics), partitions=[wanted])
    isolation_level = chance.choice([0, 1]) if version >= 2 else 0
    return data.ListOffsetsRequest(replica_id=-1, isolation_level=isolation_level, topics=[topic]), version


def leader_epochs(chance: random.Random) -> tuple[Message, int]:
    wanted = data.OffsetForLeaderPartition(
        partition=chance.choice([0, 1, 9]), leader_epoch=chance.choice([-1, 0, 1, 5]), current_leader_epoch=ANY
    )
    topic = data.OffsetForLeaderTopic(topic=chance.choice([*TOPICS, "missing"]), partitions=[wanted])
    return data.OffsetForLeaderEpochRequest(replica_id=-1, topics=[topic]), chance.randint(3, 4)


def delete_records(chance: random.Random) -> tuple[Message, int]:
    wanted = data.DeleteRecordsPartition(
        partition_index=chance.choice([0, 1, 9]), offset=chance.choice([-1, 0, 1, 10**6])
    )
    topic = data.DeleteRecordsTopic(name=chance.choice([*TOPICS, "missing"]), partitions=[wanted])
    return data.DeleteRecordsRequest(topics=[topic], timeout_ms=30_000), chance.randint(0, 2)


KINDS: Final[dict[Callable[[random.Random], tuple[Message, int]], int]] = {
    produce: 10,
    fetch: 5,
    list_offsets: 3,
    leader_epochs: 1,
    delete_records: 1,
}
UNEQUAL: Final = frozenset({"error_message", "record_errors", "log_append_time_ms", "current_leader", "records"})
"""Fields that may differ: words, the time, and records, whose compression and leader epoch are compared by size."""


def comparable(value: object) -> object:
    """A response without the fields that may differ."""
    if isinstance(value, Struct):
        return {name: comparable(getattr(value, name)) for name in value._fields if name not in UNEQUAL}
    return [comparable(each) for each in value] if isinstance(value, list) else value


def flatten(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """The single fields of a comparable response."""
    if isinstance(value, dict):
        for name, each in value.items():
            yield from flatten(each, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        for index, each in enumerate(value):
            yield from flatten(each, f"{path}[{index}]")
    else:
        yield path, value


async def answer(client: KafkaConnection, request: Message, version: int) -> object:
    """What the broker says; None if it closes the connection."""
    try:
        response = await client.ask(request, version)
        if isinstance(response, data.ProduceResponse) and outcomes(response)[0][0] == ErrorCode.NOT_ENOUGH_REPLICAS:
            # Corral lets an unknown producer retry once, unless it begins at sequence number 0.
            response = await client.ask(request, version)
        return comparable(response)
    except (asyncio.IncompleteReadError, ConnectionError):
        return None


@pytest.mark.parametrize("seed", range(5))
def test_answers_agree(brokers: tuple[KafkaBroker, KafkaBroker], seed: int) -> None:
    chance = random.Random(seed)

    async def test() -> None:
        clients = [await connect(broker) for broker in brokers]
        for client in clients:
            await client.create_topic(f"plain{seed}", 2)
            await client.create_topic(f"compacted{seed}", 1, cleanup_policy="compact")
            await client.create_topic(f"stamped{seed}", 1, message_timestamp_type="LogAppendTime")
            await client.create_topic(f"small{seed}", 1, max_message_bytes=100)
        differences = []
        for number in range(500):
            kind = chance.choices(list(KINDS), list(KINDS.values()))[0]
            request, version = kind(chance)
            rename(request, seed)
            answers = [await answer(client, request, version) for client in clients]
            if answers[0] != answers[1]:
                expected, found = (dict(flatten(each)) for each in answers)
                fields = {key: (expected.get(key), found.get(key)) for key in expected | found}
                unequal = {key: pair for key, pair in fields.items() if pair[0] != pair[1]}
                differences.append(f"{number}: version {version}, (Apache's, Corral's) {unequal}: {request}")
            if answers[0] is None:
                clients = [await connect(broker) for broker in brokers]
        for client in clients:
            client.writer.close()
        assert not differences, "\n".join(differences)

    asyncio.run(test())


def rename(request: Any, seed: int) -> None:
    """Give each test topics of its own."""
    for topic in request.topic_data if isinstance(request, data.ProduceRequest) else request.topics:
        name = "name" if "name" in topic._fields else "topic"
        setattr(topic, name, f"{getattr(topic, name)}{seed}")


_FAILS: Final = ErrorCode.UNKNOWN_SERVER_ERROR
DIVERGENT: Final = {
    "timestamp overflows": ((0, -1, 1, Codec.NONE), ErrorCode.INVALID_RECORD),
    "offsets beyond the batch, compressed": (_FAILS, (0, NOW_MS, 2, Codec.ZSTD)),
    **dict.fromkeys(
        ("unknown codec", "not gzip", "truncated zstd", "lz4 with linked blocks"), (_FAILS, ErrorCode.INVALID_RECORD)
    ),
}
"""Batches with other responses, Apache's first; docs/reference/differences.md has the reasons."""


def test_odd_batches_and_requests_agree(brokers: tuple[KafkaBroker, KafkaBroker]) -> None:
    async def observe(broker: KafkaBroker) -> dict[str, Any]:
        seen: dict[str, Any] = {}
        async with await connect(broker) as client:
            await client.create_topic("t")
            async with asyncio.timeout(OUTSIDE_LIMIT_S):
                while (await client.fetch("t")).error_code:
                    await asyncio.sleep(0.05)
            orphan = packed(record(0), attributes=TRANSACTIONAL, producer_id=5, producer_epoch=0, base_sequence=0)
            for name, (content, _) in {**CASES, "no transactional id": (orphan, None)}.items():
                ((code, offset),) = outcomes(await client.ask(request_of(content), 9))
                seen[name] = code
                if not code:
                    header = BatchHeader.at((await client.fetch("t", offset)).records or b"")
                    seen[name] = code, header.max_timestamp, header.record_count, header.codec
            seen["twice"] = await look_up(client, -1, -2)
            for timestamp, version in ((-3, 6), (-4, 7), (-5, 8), (-6, 9), (-9, 9)):
                seen[f"time {timestamp}"] = await look_up(client, timestamp, version=version)
            for epoch, offset in ((0, 0), (4, 0), (0, 999)):
                request = fetch_request("t", offset)
                request.topics[0].partitions[0].last_fetched_epoch = epoch
                result = (await client.ask(request, 12)).responses[0].partitions[0]
                seen[f"epoch {epoch} at {offset}"] = result.error_code, result.diverging_epoch.epoch
        return seen

    apache, ours = (asyncio.run(observe(broker)) for broker in brokers)
    assert {name: (apache[name], ours[name]) for name in apache if apache[name] != ours[name]} == DIVERGENT
