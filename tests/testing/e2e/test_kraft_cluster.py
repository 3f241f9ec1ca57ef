"""A test cluster of Kafka 4 nodes."""

from __future__ import annotations

import pytest
from confluent_kafka import Producer

import corral.sync
from corral.testing import Cluster
from tests.support.kafka.running_broker import KafkaConnection


def produce(cluster: Cluster, value: bytes) -> None:
    errors = []
    producer = Producer({"bootstrap.servers": cluster.address, "enable.idempotence": True, "log_level": 0})
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(90)
    assert errors == [None]


def restart_all(cluster: Cluster) -> None:
    for node in cluster.brokers:
        cluster.kill(node)
    for node in cluster.brokers:
        cluster.restart(node)
    cluster.wait_until_in_sync()


@pytest.mark.virtual_time
async def test_a_leader_of_the_quorum_that_is_cut_off_is_replaced() -> None:
    async def write(value: bytes) -> None:
        address = cluster.addresses[cluster.leader("orders")]
        async with await KafkaConnection.connect(int(address.split(":")[1])) as client:
            assert (await client.produce("orders", value)).error_code == 0

    with Cluster(kraft=True) as cluster:
        cluster.create_topic("orders", retention_ms=-1)
        await write(b"before")
        cut_off = cluster.quorum_leader()
        cluster.partition({cut_off})
        assert cluster.quorum_leader(*set(cluster.brokers) - {cut_off}) != cut_off
        cluster.heal()
        cluster.wait_until_in_sync()
        restart_all(cluster)
        await write(b"after")
        assert [record.value for record in cluster.records("orders")] == [b"before", b"after"]


def test_records_survive_the_loss_of_any_node() -> None:
    with Cluster(kraft=True, controller_quorum_fetch_timeout_ms=30_000) as cluster:
        cluster.create_topic("orders")
        for _ in range(2):
            leader = cluster.quorum_leader()
            cluster.kill(leader)
            produce(cluster, b"killed")
            cluster.restart(leader)
            cluster.wait_until_in_sync()
        restart_all(cluster)
        produce(cluster, b"restarted")
        assert [record.value for record in cluster.records("orders")] == [b"killed", b"killed", b"restarted"]
        with corral.sync.connect(cluster.metadata_address) as zookeeper:
            assert zookeeper.exists("/brokers/topics/orders")
