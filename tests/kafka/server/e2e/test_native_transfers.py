"""Brokers whose threads get all work, on real sockets, with and without TLS."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import sys
from typing import TYPE_CHECKING

import pytest
import uvloop

from corral.kafka.protocol.messages.data import FetchPartition
from corral.kafka.protocol.messages.topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from corral.kafka.records.compression import Codec
from corral.system.native import NATIVE
from tests.support.certificates import client_context, write_pem, write_trust
from tests.support.kafka.batch_requests import outcomes, request_of
from tests.support.kafka.data_path import frame_of
from tests.support.kafka.record_batches import batch, everything
from tests.support.kafka.running_broker import KafkaConnection, fetch_request, values_of
from tests.support.kafka.three_brokers import three_brokers
from tests.support.waiting import until

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(NATIVE is None or sys.platform != "linux", reason="needs the whole C extension")
PARTITIONS, PRODUCERS, REQUESTS = 4, 3, 14
Records = dict[tuple[int, int], bytes]
"""Values by partition and offset."""


async def produce(client: KafkaConnection, producer: int) -> Records:
    """Several requests at a time. Their sequences prove the order."""
    rng, written, sent = random.Random(producer), {}, []
    for sequence in range(REQUESTS):
        sizes = (300_000,) if sequence == 5 else (1, 3000, 20_000, 70_000)
        values = [rng.randbytes(rng.choice(sizes)) for _ in range(PARTITIONS)]
        fields = {"producer_id": producer, "producer_epoch": 0, "base_sequence": sequence}
        request = request_of(*[batch(value, codec=rng.choice(list(Codec)), **fields) for value in values])
        sent.append((values, client.send(request, 9)))
        while len(sent) > (rng.randrange(5) if sequence < REQUESTS - 1 else 0):
            values, number = sent.pop(0)
            for index, (code, offset) in enumerate(outcomes(await client.receive(request, 9, number))):
                assert code == 0
                written[index, offset] = values[index]
    return written


def fetch_all(offsets: list[int]):
    request = fetch_request("t", max_wait_ms=30_000)
    request.topics[0].partitions = [
        FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 24)
        for index, offset in enumerate(offsets)
    ]
    return request


async def consume(client: KafkaConnection) -> Records:
    offsets, read = [0] * PARTITIONS, {}
    while len(read) < PARTITIONS * PRODUCERS * REQUESTS:
        for result in (await client.ask(fetch_all(offsets), 11)).responses[0].partitions:
            assert result.error_code == 0
            for offset, value in values_of(result):
                read[result.partition_index, offset] = value
                offsets[result.partition_index] = offset + 1
    return read


@pytest.mark.parametrize(
    ("protocol", "run"),
    [("", uvloop.run), ("TLSv1.3", uvloop.run), ("", asyncio.run), ("TLSv1.2", asyncio.run)],
    ids=["plain", "tls", "plain-asyncio", "tls-asyncio"],
)
def test_records_arrive_once_and_in_order(tmp_path: Path, monkeypatch, caplog, protocol: str, run) -> None:
    monkeypatch.setenv("CORRAL_THREADS", "always")
    settings = {"num.network.threads": 2, "num.io.threads": 3, "log.segment.bytes": 1 << 24}
    if protocol:
        settings |= {
            "listener.security.protocol.map": "PLAINTEXT:SSL",
            "inter.broker.listener.name": "PLAINTEXT",
            "ssl.enabled.protocols": protocol,
            "ssl.keystore.location": write_pem(tmp_path / "server.pem", "CN=server"),
            "ssl.truststore.location": write_trust(tmp_path / "trust.pem"),
        }
    context, clients = client_context(tmp_path) if protocol else None, []

    async def connect(port: int) -> KafkaConnection:
        clients.append(KafkaConnection(*await asyncio.open_connection("127.0.0.1", port, ssl=context)))
        return clients[-1]

    async def test() -> None:
        async with three_brokers(tmp_path, **settings) as brokers:
            leader, follower, port = brokers[1], brokers[2], brokers[1].port
            places = [CreatableReplicaAssignment(partition_index=at, broker_ids=[1, 2]) for at in range(PARTITIONS)]
            topic = CreatableTopic(name="t", num_partitions=-1, replication_factor=-1, assignments=places)
            admin = await connect(brokers[leader.metadata.controller_id].port)
            await admin.ask(CreateTopicsRequest(topics=[topic], timeout_ms=120_000), 4)
            await until(lambda: sum(each.is_leader for each in leader.replicas) == PARTITIONS)

            read, *written = await asyncio.gather(
                consume(await connect(port)), *[produce(await connect(port), number) for number in range(PRODUCERS)]
            )
            assert read == {key: value for each in written for key, value in each.items()}
            assert read == {(each.index, at): value for each in follower.replicas for at, value in everything(each.log)}
            counts = leader.identity.socket_server.threads.counts()
            assert counts.network_threads <= 2
            assert counts.io_threads <= 3
            assert min(counts.received_bytes, counts.sent_bytes, counts.validated_batches) > 0
            assert follower.identity.socket_server.threads.counts().received_bytes

            # Threads check nothing for a client that has never been allowed to write.
            stranger = await connect(port)
            for _ in range(3):
                await stranger.ask(request_of(batch(b"value", codec=Codec.ZSTD), topic="unknown"), 9)
            assert leader.identity.socket_server.threads.counts().validated_batches == counts.validated_batches

            # Clients that leave while a thread receives for them, or sends.
            for frame in (
                frame_of(request_of(batch(bytes(90_000))), 9)[:-1],
                frame_of(fetch_all([0] * PARTITIONS), 11),
            ):
                client = await connect(port)
                await client.fetch("t")
                connection = next(each for each in leader.connections if is_peer(each, client))
                client.writer.write(frame)
                await client.writer.drain()
                client.writer.transport.abort()
                await until(lambda connection=connection: connection not in list(leader.connections))

            # A thread gives a response back: first to wait for the disk, then because the client does not read.
            for each in leader.replicas:
                each.log.flush()
                os.posix_fadvise(each.log.active_segment.file().descriptor, 1 << 20, 0, os.POSIX_FADV_DONTNEED)
            assert await consume(await connect(port)) == read
            slow = await connect(port)
            await slow.fetch("t")
            connection = next(each for each in leader.connections if is_peer(each, slow))
            connection._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
            slow.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 18)
            output = connection._output
            slow.writer.transport.pause_reading()
            consuming = asyncio.create_task(consume(slow))
            await until(lambda: output.is_blocked and not output._awaits_thread)
            slow.writer.transport.resume_reading()
            assert await consuming == read

            # The broker ends during a transfer.
            slow.send(fetch_all([0] * PARTITIONS), 11)
            await slow.reader.readexactly(4)
            await brokers.crash(1)
            assert leader.identity.socket_server.threads.counts()[:2] == (0, 0)
            for client in clients:
                client.writer.transport.abort()

    run(test())
    assert not [each for each in caplog.records if each.exc_info]


def is_peer(connection, client: KafkaConnection) -> bool:
    return connection._transport.get_extra_info("peername") == client.writer.get_extra_info("sockname")
