"""The Fetch driver with its real timeouts, on virtual time."""

from __future__ import annotations

import asyncio

import pytest

from corral.kafka.admin.single_records import fetch_batches, produce_record
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.properties import ClientProperties
from corral.kafka.client.reading import fetch
from corral.kafka.client.reading.events import OpenTransactionError, StalledError
from corral.kafka.client.reading.fetch import ReadOptions, reading
from corral.kafka.client.reading.walking import committed_records, fetch_record, walk
from corral.kafka.copying.reading import find_other
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.testing import Cluster
from tests.support.kafka import random_cluster

pytestmark = pytest.mark.virtual_time

RECORD = Record(0, 1, b"k", b"v", ())
STARTS = {TopicPartition("t", index): 0 for index in range(3)}
FIRST, SECOND, _ = STARTS


def client_of(brokers):
    return KafkaClient(ClientProperties(bootstrap_servers=brokers.bootstrap_servers))


def change_responses(monkeypatch, change):
    async def fetch_changed(*arguments, **fields):
        response = await fetch_batches(*arguments, **fields)
        await change(
            response, {data.partition_index: data for topic in response.responses for data in topic.partitions}
        )
        return response

    monkeypatch.setattr(fetch, "fetch_batches", fetch_changed)


async def test_each_record_comes_once_while_leaders_change():
    with Cluster() as cluster:
        cluster.create_topic("t", len(STARTS))
        async with (
            client_of(cluster) as writer,
            client_of(cluster) as client,
            reading(client, STARTS, committed_records, ReadOptions()) as reader,
        ):
            for offset in range(2):
                if offset:
                    cluster.stop(cluster.leader("t"))
                    writer.close()
                for partition in STARTS:
                    await produce_record(writer, partition, RECORD)
                read = []
                while chunks := await reader.next(5):
                    read += [(chunk.partition, record.offset) for chunk in chunks for record in chunk.batches]
                assert sorted(read) == [(partition, offset) for partition in STARTS]


@pytest.mark.parametrize("fault", ["busy neighbour", "quota", "part of a batch", "no batch at the end"])
async def test_withheld_records_are_a_stall(kafka_broker, monkeypatch, fault):
    is_end = fault == "no batch at the end"
    kafka_broker.create_topic("t", len(STARTS), cleanup_policy="delete" if is_end else "compact", retention_ms=-1)

    async def withhold(response, results):
        await asyncio.sleep(10)
        await produce_record(client, SECOND, RECORD)
        if fault == "quota":
            response.responses = []
        elif is_end:
            results[0].high_watermark = results[0].last_stable_offset = 3
        else:
            results[0].records = results[0].records[:-1] if fault == "part of a batch" else b""

    async def follow():
        async with reading(client, STARTS, committed_records, ReadOptions()) as reader:
            while True:
                await reader.next(None)

    change_responses(monkeypatch, withhold)
    async with client_of(kafka_broker) as client:
        await produce_record(client, FIRST, RECORD)
        with pytest.raises(StalledError, match=r"t-0: .* has not sent offsets .* for 120 s"):
            await follow()


async def test_a_withheld_record_does_not_count_as_deleted(kafka_broker, monkeypatch):
    kafka_broker.create_topic("t", 1, retention_ms=-1)
    faults = iter(["quota", "no records"])

    async def withhold(response, results):
        if (fault := next(faults, None)) == "quota":
            response.responses = []
        elif fault:
            results[0].records = b""

    change_responses(monkeypatch, withhold)
    async with client_of(kafka_broker) as client:
        await produce_record(client, FIRST, RECORD)
        assert (await fetch_record(client, FIRST, 0)).value == RECORD.value
        assert await fetch_record(client, FIRST, 1) is None


async def test_an_open_transaction_ends_a_walk_unless_all_must_be_settled(kafka_broker, monkeypatch):
    async def hold_open(_, results):
        await asyncio.sleep(10)
        results[0].high_watermark = 3

    kafka_broker.create_topic("t", retention_ms=-1)
    change_responses(monkeypatch, hold_open)
    async with client_of(kafka_broker) as client:
        await produce_record(client, FIRST, RECORD)
        assert [offset async for offset, _ in walk(client, *FIRST)] == [0]
        with pytest.raises(OpenTransactionError, match="since offset 1"):
            _ = [offset async for offset, _ in walk(client, *FIRST, settled=True)]


async def test_a_search_passes_the_end_of_a_compacted_log_that_has_no_batch(kafka_broker, monkeypatch):
    async def lengthen(_, results):
        await asyncio.sleep(1)
        results[0].high_watermark = results[0].last_stable_offset = 3

    kafka_broker.create_topic("t", cleanup_policy="compact")
    change_responses(monkeypatch, lengthen)
    async with random_cluster.client_of(kafka_broker) as client:
        await produce_record(client, FIRST, RECORD)
        assert await find_other(client, FIRST, 0, 3, lambda _: False) == 0
        assert await find_other(client, FIRST, 0, 3, lambda _: True) is None
