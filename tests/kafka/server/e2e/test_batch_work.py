"""Heavy batches are checked beside the event loop, in order and within limits; look-ups by time likewise."""

from __future__ import annotations

import asyncio
import random
import threading
import time
from typing import TYPE_CHECKING, Any

import pytest

from corral.kafka.log.append import validation as checks
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import data
from corral.kafka.protocol.messages.topics import DeleteTopicsRequest
from corral.kafka.records.batch import TRANSACTIONAL
from corral.kafka.records.compression import LARGEST_RECORDS_BYTES, Codec
from corral.kafka.server.fetch import handler as fetch
from corral.kafka.server.fetch.reader import FetchReader
from corral.testing import Server
from tests.support.interop.kafka_brokers import CORRAL, KafkaBroker
from tests.support.kafka.batch_requests import look_up, outcomes, request_of
from tests.support.kafka.odd_batches import packed, record
from tests.support.kafka.running_broker import (
    PATIENCE_S,
    KafkaConnection,
    fetch_request,
    run,
    running_broker,
    values_of,
)
from tests.support.kafka.unchecked_segments import write_unchecked

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class Gate:
    """Holds back recompression of large batches until the test opens it."""

    def __init__(self) -> None:
        self.is_reached = threading.Event()
        self.is_open = threading.Event()

    async def reached(self) -> None:
        assert await asyncio.to_thread(self.is_reached.wait, PATIENCE_S)


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> Iterator[Gate]:
    gate, real = Gate(), checks.compress

    def compress(codec: Codec, records: bytes, level: int | None) -> bytes:
        if len(records) > 50_000:
            assert threading.current_thread() is not threading.main_thread()
            gate.is_reached.set()
            gate.is_open.wait(PATIENCE_S)
        return real(codec, records, level)

    monkeypatch.setattr(checks, "compress", compress)
    yield gate
    gate.is_open.set()


SMALL = packed(record(0, value=b"small"))
LARGE = packed(record(0, value=bytes(100_000)))
STRONG = {"compression_type": "zstd", "compression_zstd_level": 19, "retention_ms": -1}


def test_others_are_served_during_recompression_and_the_order_is_kept(tmp_path: Path, gate: Gate) -> None:
    async def test() -> None:
        async with (
            running_broker(tmp_path) as services,
            await KafkaConnection.open(services) as heavy,
            await KafkaConnection.open(services) as other,
        ):
            await heavy.create_topic("t", 3, **STRONG)
            requests = [request_of(SMALL), request_of(SMALL, LARGE, SMALL), request_of(LARGE), request_of(SMALL)]
            numbers = [heavy.send(each, 9) for each in requests]
            await gate.reached()
            assert outcomes(await other.ask(request_of(packed(record(0, value=b"other"))), 9)) == [(0, 2)]
            gate.is_open.set()
            responses = [await heavy.receive(each, 9, number) for each, number in zip(requests, numbers, strict=True)]
            assert list(map(outcomes, responses)) == [[(0, 0)], [(0, 1), (0, 0), (0, 0)], [(0, 3)], [(0, 4)]]
            values = [value for _, value in values_of(await other.fetch("t"))]
            assert values == [b"small", b"small", b"other", bytes(100_000), b"small"]

    run(test())


def test_append_times_do_not_go_back_after_a_thread(tmp_path: Path, gate: Gate) -> None:
    def append_time(response: data.ProduceResponse) -> int:
        return response.responses[0].partition_responses[0].log_append_time_ms

    async def test() -> None:
        async with (
            running_broker(tmp_path) as services,
            await KafkaConnection.open(services) as heavy,
            await KafkaConnection.open(services) as other,
        ):
            await heavy.create_topic("t", message_timestamp_type="LogAppendTime", **STRONG)
            number = heavy.send(request_of(LARGE), 9)
            await gate.reached()
            times = []
            while len(set(times)) < 2:
                times.append(append_time(await other.ask(request_of(SMALL), 9)))
            gate.is_open.set()
            assert append_time(await heavy.receive(request_of(), 9, number)) >= times[-1]
            assert values_of(await other.fetch("t"))[-1] == (len(times), bytes(100_000))

    run(test())


def test_only_heavy_batches_are_checked_in_a_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    in_thread, real = [], checks.summarize

    def summarize(records: bytes, *arguments: Any) -> Any:
        if threading.current_thread() is not threading.main_thread():
            in_thread.append(len(records) // 100_000)
        return real(records, *arguments)

    monkeypatch.setattr(checks, "summarize", summarize)
    noise = random.Random(1).randbytes(300_000)

    async def test() -> None:
        # Otherwise the threads in C would check these batches whenever the process is busy.
        broker = running_broker(tmp_path, num_network_threads=0)
        async with broker as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t", len(Codec), retention_ms=-1)
            for offset, size in enumerate((10, 20_000, 100_000, 300_000)):
                batches = [packed(record(0, value=noise[:size]), codec=codec) for codec in Codec]
                assert outcomes(await client.ask(request_of(*batches), 9)) == [(0, offset)] * len(Codec)

    run(test())
    # First gzip and zstd, then all that are compressed.
    assert in_thread == [1, 1, 3, 3, 3, 3]


def test_a_batch_does_not_reach_a_new_topic_of_the_same_name(tmp_path: Path, gate: Gate) -> None:
    async def test() -> None:
        async with (
            running_broker(tmp_path) as services,
            await KafkaConnection.open(services) as heavy,
            await KafkaConnection.open(services) as other,
        ):
            await heavy.create_topic("t", **STRONG)
            number = heavy.send(request_of(LARGE), 9)
            await gate.reached()
            await other.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=60_000), 4)
            await other.create_topic("t")
            gate.is_open.set()
            assert outcomes(await heavy.receive(request_of(), 9, number)) == [(ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)]

    run(test())


def test_requests_that_kafka_refuses(tmp_path: Path) -> None:
    async def test() -> None:
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t", 2, retention_ms=-1)
            # After the first batch of a segment, the C extension appends.
            assert outcomes(await client.ask(request_of(SMALL), 9)) == [(0, 0)]
            orphan = packed(record(0), attributes=TRANSACTIONAL, producer_id=5, producer_epoch=0, base_sequence=0)
            refused = (ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, -1)
            assert outcomes(await client.ask(request_of(orphan), 9)) == [refused]
            assert outcomes(await client.ask(request_of(orphan, transactional_id=""), 9)) == [refused]
            assert outcomes(await client.ask(request_of(SMALL, orphan), 9)) == [refused, refused]

            assert await look_up(client, -1) == [(0, 1)]
            assert await look_up(client, -1, -2) == [(ErrorCode.INVALID_REQUEST, -1)] * 2
            for timestamp, since in ((-3, 7), (-4, 8), (-5, 9), (-6, 11), (-7, 12)):
                assert await look_up(client, timestamp, version=since - 1) == [(ErrorCode.UNSUPPORTED_VERSION, -1)]

            for epoch, offset, expected in (
                (0, 0, (0, -1)),
                (4, 0, (ErrorCode.OFFSET_OUT_OF_RANGE, -1)),
                (0, 9, (0, 1)),
            ):
                request = fetch_request("t", offset)
                request.topics[0].partitions[0].last_fetched_epoch = epoch
                result = (await client.ask(request, 12)).responses[0].partitions[0]
                assert (result.error_code, result.diverging_epoch.end_offset) == expected

    run(test())


@pytest.mark.parametrize("wait_ms", [0, 600_000])
def test_a_large_fetch_misses_no_record_that_arrives_between_its_turns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wait_ms: int
) -> None:
    monkeypatch.setattr(fetch, "_TURN_PARTITIONS", 2)
    monkeypatch.setattr(fetch, "_native", None)
    real = FetchReader.read
    written = []

    def read(reader: FetchReader, positions: Any) -> bool:
        if not written and any(position.wanted.partition == 4 for position in positions):
            written.append(reader._context.replicas.find("t", 0).append(SMALL, 0))
        return real(reader, positions)

    monkeypatch.setattr(FetchReader, "read", read)

    async def test() -> None:
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t", 5, retention_ms=-1)
            wanted = [data.FetchPartition(partition=index, partition_max_bytes=1000) for index in range(5)]
            topics = [data.FetchTopic(topic="t", partitions=wanted)]
            response = await client.ask(
                data.FetchRequest(max_wait_ms=wait_ms, min_bytes=1, session_epoch=0, topics=topics), 12
            )
            assert len(response.responses[0].partitions) == 5
            if not wait_ms:
                response = await client.ask(data.FetchRequest(session_id=response.session_id, session_epoch=1), 12)
            assert values_of(response.responses[0].partitions[0]) == [(0, b"small")]

    run(test())


def test_a_broker_finds_and_keeps_fresh_records_of_an_earlier_version(tmp_path: Path) -> None:
    now_ms = time.time_ns() // 1_000_000
    old = packed(record(0), base_timestamp=1000, max_timestamp=1000)
    # It takes more than one turn of the event loop to read.
    fresh = packed(record(0, value=bytes(10 << 20)), record(1, 5), codec=Codec.ZSTD, base_timestamp=now_ms)

    async def test() -> None:
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t")
        (directory,) = tmp_path.rglob("t-0")
        write_unchecked(directory, [old], [old, fresh])
        settings = {"log_retention_check_interval_ms": 10, "log_initial_task_delay_ms": 0}
        async with running_broker(tmp_path, **settings) as services, await KafkaConnection.open(services) as client:
            async with asyncio.timeout(PATIENCE_S):
                while await look_up(client, -2) != [(0, 1)]:
                    await asyncio.sleep(0.01)
            assert [await look_up(client, each) for each in (2000, now_ms + 1, -3)] == [[(0, 2)], [(0, 3)], [(0, 3)]]
            assert await look_up(client, -2) == [(0, 1)]

    run(test())


def test_compression_bombs_are_refused_under_a_cap_on_memory(tmp_path: Path) -> None:
    largest = packed(record(0, value=bytes(LARGEST_RECORDS_BYTES - 20)), codec=Codec.ZSTD)
    body = largest[61:] * 40
    bomb = packed(record(0), codec=Codec.ZSTD, body=body)
    # The C library would otherwise reserve 64 MB of addresses for each thread.
    capped = ("sh", "-c", 'ulimit -v 1000000 && MALLOC_ARENA_MAX=2 exec "$@"', "sh")

    async def test(port: int) -> None:
        async with await KafkaConnection.connect(port) as client:
            await client.create_topic("t", 21, retention_ms=-1)
            (result,) = (await client.ask(request_of(bomb), 9)).responses[0].partition_responses
            assert result.error_code == ErrorCode.INVALID_RECORD
            assert f"more than {LARGEST_RECORDS_BYTES} bytes" in result.error_message
            response = await client.ask(request_of(*[largest] * 20, SMALL), 9)
            assert outcomes(response) == [(0, 0)] * 9 + [(ErrorCode.INVALID_RECORD, -1)] * 11 + [(0, 0)]
            assert "1073741824 bytes" in response.responses[0].partition_responses[9].error_message
            assert await look_up(client, 0) == [(0, 0)]

    with Server() as zookeeper, KafkaBroker(CORRAL, zookeeper.address, tmp_path, within=capped) as broker:
        run(test(broker.port))
