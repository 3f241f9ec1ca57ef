"""Brokers of Apache Kafka and of Corral form one cluster, and replace each other while it is used."""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING

import pytest

from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, CORRAL, LIMIT_S
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.interop.kafka_load import Copying, Writing, everything
from tests.support.waiting import wait_until
from tests.support.zookeeper.expiry import expire_owner

if TYPE_CHECKING:
    from pathlib import Path

PARTITIONS = 6
CLEAN_STOPS = ((1, APACHE, signal.SIGTERM), (0, CORRAL, signal.SIGTERM))
"""The second step ends the first controller."""
EVERY_BROKER = (
    (1, APACHE, signal.SIGTERM),
    (2, APACHE, signal.SIGKILL),
    (0, CORRAL, signal.SIGTERM),
    (1, CORRAL, signal.SIGKILL),
    (2, CORRAL, signal.SIGTERM),
)


def values_of(partitions: dict[int, list[tuple[int, int]]]) -> dict[int, list[int]]:
    return {partition: [value for _, value in records] for partition, records in partitions.items()}


@pytest.mark.repeat_once(
    "librdkafka sometimes waits for ever for a group coordinator that has gone",
    only="everything is copied|^KafkaException: .*(TIMED_OUT|_TRANSPORT|COORD)",
)
@pytest.mark.parametrize(
    "steps", [pytest.param(CLEAN_STOPS, id="clean"), pytest.param(EVERY_BROKER, id="all", marks=pytest.mark.soak)]
)
def test_cluster_moves_from_one_kind_to_the_other_and_back(tmp_path: Path, steps) -> None:
    """Brokers are replaced by the other kind, after a clean stop or a crash. Clients notice nothing."""
    with (
        Server(in_process=False) as zookeeper,
        KafkaCluster(zookeeper.address, tmp_path, [APACHE, CORRAL, CORRAL]) as cluster,
    ):
        cluster.create("records", PARTITIONS)
        cluster.create("copies", PARTITIONS)
        addresses = cluster.addresses
        with (
            Writing(addresses, "records", PARTITIONS, request_timeout_ms=30_000) as writing,
            Copying(addresses, "records", "copies", "a") as first,
            Copying(addresses, "records", "copies", "b") as second,
        ):
            for number, command, ending in steps:
                writing.wait_for_more()
                cluster.brokers[number].end(ending)
                if ending == signal.SIGKILL:
                    expire_owner(zookeeper, f"/brokers/ids/{number}")
                cluster.replace(number, command)
            writing.wait_for_more()
            writing.end()
            records = values_of(writing.check(cluster))
            written = sum(map(len, records.values()))
            wait_until(lambda: first.copied + second.copied >= written, "everything is copied", LIMIT_S)
            first.end()
            second.end()
        copies = {}

        def are_visible() -> bool:
            """A commit returns before its markers are written."""
            copies.update(values_of(everything(addresses, "copies")))
            return sum(map(len, copies.values())) >= written

        wait_until(are_visible, "all committed copies can be read")
        assert copies == records
        cluster.check_replicas()
