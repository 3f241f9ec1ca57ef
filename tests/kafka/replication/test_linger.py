"""Followers linger only while the machine is short of CPU, and only pipelining producers wait for them."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from typing import TYPE_CHECKING

import pytest

from corral.kafka.replication.journal import TopicJournal
from corral.kafka.replication.linger import PERIOD_MS
from tests.support.kafka.batch_requests import request_of
from tests.support.kafka.data_path import Client, Server, frame_of, in_python
from tests.support.kafka.record_batches import batch
from tests.support.kafka.replica_cluster import ReplicaCluster

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class Load:
    """Three brokers on a network without delay, and a producer that sends every 5 ms."""

    def __init__(self, directory: Path) -> None:
        self.cluster = ReplicaCluster(directory)
        self.cluster.delay_s = lambda: 0
        self.cluster.start(1, 2, 3)
        self.cluster.lead(1, 0, (1, 2, 3))
        self.loop, self.leader = self.cluster.loop, self.cluster.brokers[1]
        self.server = Server(self.leader)
        self.streaming = Client(self.server)
        self.cpu_wait_share = 0.5
        self.leader.replicas.linger.start(self.loop, lambda: self.loop.time() * self.cpu_wait_share)
        self.loop.run(1000)

    def send(self, client: Client, count: int = 1) -> None:
        client.write(frame_of(request_of(batch(b"v")), 9) * count)

    def stream(self) -> int:
        """Send 40 requests. Returns the number of Fetch requests. It ends within a period, with some pending."""
        self.leader.requests.clear()
        self.loop.run(-self.cluster.clock.now_ms % PERIOD_MS + 1)
        for number in range(39):
            self.send(self.streaming, 2 if number == 0 else 1)
            self.loop.run(5 if number < 38 else 0)
        return len(self.leader.requests)

    @property
    def is_replicated(self) -> bool:
        """Without any time passing."""
        self.loop.run(0)
        log = self.leader.partition().log
        return log.high_watermark == log.end_offset


@pytest.fixture(params=[nullcontext, in_python], ids=["compiled", "python"])
def load(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Load]:
    with request.param():
        load = Load(tmp_path)
        yield load
        load.cluster.close()


def test_followers_linger_until_the_machine_has_enough_cpu(load: Load) -> None:
    assert load.stream() < 30
    assert not load.is_replicated
    load.loop.run(PERIOD_MS)
    assert len(load.streaming.responses()) == 40
    load.cpu_wait_share = 0
    load.loop.run(1000)
    assert load.stream() == 2 * 39
    assert load.is_replicated


def test_a_synchronous_producer_does_not_wait(load: Load) -> None:
    load.stream()
    client = Client(load.server)
    for _ in range(3):
        load.send(client)
        assert load.is_replicated
        assert len(client.responses()) == 1


def test_a_producer_at_its_limit_does_not_wait(load: Load) -> None:
    load.stream()
    load.send(load.streaming, 4)
    assert load.is_replicated


def test_a_coordinator_does_not_wait(load: Load) -> None:
    async def write() -> None:
        TopicJournal("t", load.leader.replicas, load.cluster.clock).append(0, [(b"k", b"v")], lambda _: None)

    load.stream()
    asyncio.run(write())
    assert load.is_replicated


def test_followers_do_not_linger_after_the_producer_has_stopped(load: Load) -> None:
    load.stream()
    load.loop.run(100)
    for _ in range(3):
        load.leader.partition().append(bytearray(batch(b"acks=1")), 0)
        assert load.is_replicated


def test_a_follower_that_is_behind_does_not_linger(load: Load) -> None:
    load.stream()
    for _ in range(4):
        load.leader.partition().append(bytearray(batch(bytes(700_000))), 0)
    load.loop.run(PERIOD_MS)
    assert load.is_replicated
