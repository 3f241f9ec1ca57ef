"""A broker refuses a producer's batch, and becomes the leader while the next batches are on their way."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from confluent_kafka import Producer

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.server.produce import pipelined_batches
from corral.kafka.server.produce.handler import Produce
from tests.support.kafka.batch_requests import outcomes, request_of
from tests.support.kafka.record_batches import batch
from tests.support.kafka.running_broker import KafkaConnection, running_broker, values_of
from tests.support.waiting import LIMIT_S

pytestmark = pytest.mark.virtual_time
NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER
RETRY = ErrorCode.NOT_ENOUGH_REPLICAS


async def send(client: KafkaConnection, *sequences: int, producer_id: int = 5) -> list[int]:
    """The error codes for batches of two records."""
    batches = [batch(b"a", b"b", producer_id=producer_id, producer_epoch=0, base_sequence=each) for each in sequences]
    return [outcomes(await client.ask(request_of(each), 9))[0][0] for each in batches]


async def test_the_first_batch_for_a_new_topic_is_not_overtaken(tmp_path: Path) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        codes = await send(client, 0)
        await client.create_topic("t", retention_ms=-1)
        assert codes + await send(client, 2, 4) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 3
        assert await send(client, 0, 2, 4) == [0, 0, 0]


@pytest.mark.parametrize(
    ("refused", "later", "expected"),
    [
        pytest.param(4, [6, 8, 4, 6, 8], [NOT_LEADER, NOT_LEADER, 0, 0, 0], id="a gap"),
        pytest.param(4, [6, 6], [NOT_LEADER, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER], id="a gap that stays"),
        pytest.param(4, [8], [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER], id="another gap"),
        pytest.param(2, [4], [0], id="the log has the refused batch"),
        pytest.param(0, [2], [0], id="the log has both"),
    ],
)
async def test_after_a_change_of_leader(tmp_path: Path, refused: int, later: list[int], expected: list[int]) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", retention_ms=-1)
        assert await send(client, 0, 2) == [0, 0]
        replicas = services.broker.replicas
        replicas.resign(replicas.find("t", 0))
        assert await send(client, refused) == [NOT_LEADER]
        replicas.end_resignation(replicas.find("t", 0))
        assert await send(client, refused + 2, producer_id=6) == [RETRY]
        assert await send(client, *later) == expected


@pytest.mark.parametrize(
    ("sequences", "expected"),
    [
        pytest.param([2, 4, 0, 2, 4], [RETRY, RETRY, 0, 0, 0], id="the first batch went to another leader"),
        pytest.param([2, 4, 2, 4], [RETRY, RETRY, 0, 0], id="it belongs to an earlier topic"),
        pytest.param([8, 2, 0], [RETRY, RETRY, 0], id="any order"),
    ],
)
async def test_an_unknown_producer_begins_with_its_oldest_batch(
    tmp_path: Path, sequences: list[int], expected: list[int]
) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", retention_ms=-1)
        assert await send(client, *sequences) == expected


async def test_a_truncated_first_batch_is_not_overtaken(tmp_path: Path) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", retention_ms=-1)
        partition = services.broker.replicas.find("t", 0)
        assert await send(client, 2, 0) == [RETRY, 0]
        partition.log.restart_at(10)
        partition.leader_epoch += 2
        assert await send(client, 2, 0, 2) == [RETRY, 0, 0]


async def test_a_producer_that_the_first_leader_has_forgotten_goes_on_at_once(tmp_path: Path) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", retention_ms=-1)
        assert await send(client, 0) == [0]
        services.broker.replicas.find("t", 0).log.producers.expire(2**62, 1)
        assert await send(client, 2) == [0]


@pytest.mark.real_time
@pytest.mark.slow
async def test_librdkafka_goes_on_in_a_log_that_has_lost_its_batches(tmp_path: Path) -> None:
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t")
        pipelining = {"enable.idempotence": True, "batch.num.messages": 1}
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{services.broker.port}", **pipelining})
        errors = []
        for values in ([b"old"], [b"a", b"b", b"c"]):
            services.broker.replicas.find("t", 0).log.restart_at(0)
            for value in values:
                producer.produce("t", value, on_delivery=lambda error, _: errors.append(error))
            await asyncio.to_thread(producer.flush, LIMIT_S)
        del producer
        assert errors == [None] * 4
        assert values_of(await client.fetch("t")) == [(0, b"a"), (1, b"b"), (2, b"c")]
        assert services.broker.serving.request_times["Produce"].errors[RETRY]


async def test_the_oldest_refusal_is_forgotten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pipelined_batches, "_REFUSALS_MAX", 1)
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await send(client, 0, producer_id=1)
        await send(client, 0, producer_id=2)
        await client.create_topic("t", retention_ms=-1)
        assert await send(client, 2, producer_id=2) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        assert await send(client, 2, producer_id=1) == [RETRY]


@pytest.mark.real_time
@pytest.mark.slow
@pytest.mark.parametrize("has_first", [False, True])
async def test_librdkafka_writes_each_record_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_first: bool
) -> None:
    """``has_first``: the log has the first refused batch, as if the previous leader had replicated it."""
    values = [b"%d" % number for number in range(5)]
    async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t")
        replicas, finish = services.broker.replicas, Produce._finish

        def finish_and_lead(request: Produce) -> None:
            partition = replicas.find("t", 0)
            if has_first and not partition.log.end_offset:
                partition.log.append_as_follower(bytes(request._request.partitions[0].batch), now_ms=0)
            else:
                replicas.end_resignation(partition)
            finish(request)

        replicas.resign(replicas.find("t", 0))
        monkeypatch.setattr(Produce, "_finish", finish_and_lead)
        pipelining = {"enable.idempotence": True, "batch.num.messages": 1}
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{services.broker.port}", **pipelining})
        errors = []
        for value in values:
            producer.produce("t", value, on_delivery=lambda error, _: errors.append(error))
        await asyncio.to_thread(producer.flush, LIMIT_S)
        del producer  # It would go on looking for the broker.
        assert errors == [None] * len(values)
        assert values_of(await client.fetch("t")) == list(enumerate(values))
