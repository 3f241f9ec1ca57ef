"""A broker and its coordination service in one process, under a real limit on open files."""

from __future__ import annotations

import asyncio
import gc
import re
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from corral.kafka.log.results import Slice
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest
from corral.kafka.protocol.messages.data import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from corral.kafka.records.batch import Record, build_batch
from tests.support.kafka.running_broker import PATIENCE_S, KafkaConnection, run, running_broker, values_of
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

LIMIT: Final = 160
PARTITIONS: Final = 200
_PROGRAM: Final = f"""
import resource, runpy, signal
resource.setrlimit(resource.RLIMIT_NOFILE, ({LIMIT}, {LIMIT}))
# With the lower limit nothing at all can be opened.
signal.signal(signal.SIGUSR1, lambda *_: resource.setrlimit(resource.RLIMIT_NOFILE, (3, {LIMIT})))
signal.signal(signal.SIGUSR2, lambda *_: resource.setrlimit(resource.RLIMIT_NOFILE, ({LIMIT}, {LIMIT})))
runpy.run_module("corral", run_name="__main__")
"""


@asynccontextmanager
async def limited_broker(directory: Path) -> AsyncIterator[tuple[subprocess.Popen[bytes], int]]:
    output = directory / "output"
    arguments = ["broker", "--port=0", "--zookeeper-port=0", "--override=log.cleaner.backoff.ms=10"]
    with output.open("wb") as file:
        process = subprocess.Popen(
            [sys.executable, "-u", "-c", _PROGRAM, *arguments], cwd=directory, stdout=file, stderr=file
        )
    try:
        pattern = r"ready for Kafka clients on 127\.0\.0\.1:(\d+)"
        await until(lambda: process.poll() is not None or re.search(pattern, output.read_text()))
        ready = re.search(pattern, output.read_text())
        assert ready, output.read_text()
        yield process, int(ready[1])
        process.terminate()
        assert await asyncio.to_thread(process.wait, PATIENCE_S) == 0, output.read_text()
        assert "offline" not in output.read_text()
    finally:
        process.kill()
        process.wait()


async def produce(client: KafkaConnection, sequence: int, partitions: set[int]) -> set[int]:
    """Write one record to each partition, as an idempotent producer. Returns the partitions that refused it."""
    batch = build_batch(
        [Record(0, 2**41, b"key", b"%d" % sequence)], producer_id=1, producer_epoch=0, base_sequence=sequence
    )
    data = [PartitionProduceData(index=index, records=batch) for index in partitions]
    request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[TopicProduceData(name="t", partition_data=data)])
    (topic,) = (await client.ask(request, 9)).responses
    return {result.index for result in topic.partition_responses if result.error_code}


async def consume(client: KafkaConnection, offset: int) -> list[list[tuple[int, bytes | None]]]:
    """The records at an offset of all partitions. Each request names all that are still missing."""
    records: dict[int, list[tuple[int, bytes | None]]] = {}
    async with asyncio.timeout(PATIENCE_S):
        while missing := [index for index in range(PARTITIONS) if index not in records]:
            wanted = [
                FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20) for index in missing
            ]
            request = FetchRequest(max_wait_ms=0, min_bytes=1, topics=[FetchTopic(topic="t", partitions=wanted)])
            for result in (await client.ask(request, 11)).responses[0].partitions:
                assert result.error_code == 0
                if result.records:
                    records[result.partition_index] = values_of(result)
    return list(records.values())


async def take_all_connections(port: int) -> list[KafkaConnection]:
    """In one burst. Returns when the broker has served or refused each."""
    sockets = [socket.create_connection(("127.0.0.1", port)) for _ in range(LIMIT + 20)]
    connections = []
    for connected in sockets:
        with suppress(OSError, asyncio.IncompleteReadError):
            connections.append(KafkaConnection(*await asyncio.open_connection(sock=connected)))
            await connections[-1].ask(ApiVersionsRequest(), 0)
    return connections


def test_more_partitions_and_clients_than_descriptors(tmp_path: Path) -> None:
    everywhere = set(range(PARTITIONS))
    output = tmp_path / "output"

    async def test() -> None:
        async with limited_broker(tmp_path) as (_, port), await KafkaConnection.connect(port) as client:
            await client.create_topic("t", PARTITIONS)
            assert not await produce(client, 0, everywhere)
            assert await consume(client, 0) == [[(0, b"0")]] * PARTITIONS

            others = await take_all_connections(port)
            assert "refused a connection" in output.read_text()
            assert not await produce(client, 1, everywhere)
            assert await consume(client, 1) == [[(1, b"1")]] * PARTITIONS
            # More segments than descriptors, in one compaction or in several.
            await client.create_topic("c", cleanup_policy="compact", segment_bytes=100, min_cleanable_dirty_ratio=0)
            for _ in range(LIMIT):
                assert (await client.produce("c", b"value")).error_code == 0
            async with asyncio.timeout(PATIENCE_S):
                while values_of(await client.fetch("c"))[0][0] < LIMIT - 2:
                    await asyncio.sleep(0.05)
            for other in others:
                other.writer.close()
            assert "opened again" not in output.read_text()

        async with limited_broker(tmp_path) as (process, port), await KafkaConnection.connect(port) as client:
            assert await consume(client, 0) == [[(0, b"0"), (1, b"1")]] * PARTITIONS
            process.send_signal(signal.SIGUSR1)
            sequence = 2
            async with asyncio.timeout(PATIENCE_S):
                while not (refused := await produce(client, sequence, everywhere)):
                    sequence += 1
            await until(lambda: "trying again" in output.read_text())
            process.send_signal(signal.SIGUSR2)
            async with asyncio.timeout(PATIENCE_S):
                while refused := await produce(client, sequence, refused):
                    await asyncio.sleep(0.05)
                # Partitions that had no error may still be reloading.
                refused = everywhere
                while refused := await produce(client, sequence + 1, refused):
                    await asyncio.sleep(0.05)
            expected = [(offset, b"%d" % offset) for offset in range(sequence + 2)]
            assert await consume(client, 0) == [expected] * PARTITIONS

    run(test())


def test_a_response_that_was_sent_keeps_no_file_open(tmp_path: Path) -> None:
    """A broker collects garbage rarely, so nothing may depend on that."""

    def open_files() -> int:
        return sum(isinstance(thing, Slice) and thing.file is not None for thing in gc.get_objects())

    async def test() -> None:
        async with running_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
            await client.create_topic("t")
            await client.produce("t", b"x" * 100_000)
            before = open_files()
            # This request has to wait.
            assert (await client.fetch("t", min_bytes=1 << 20, max_wait_ms=10)).records
            await client.ask(ApiVersionsRequest(), 0)
            await until(lambda: open_files() <= before)

    gc.collect()
    gc.disable()
    try:
        run(test())
    finally:
        gc.enable()
