"""Each command and screen gives the same verdict on a partition."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from corral.cli.main import corral
from corral.console.clusters import Place
from corral.testing import Cluster
from tests.support.console.browser import running_console
from tests.support.console.visitor import Visitor
from tests.support.waiting import PATIENT_BROKERS, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.slow


class Case(NamedTuple):
    replicas: list[int]
    missing: list[int]
    is_below_minimum: bool = False
    is_offline: bool = False


CASES = {
    "healthy": Case([1, 2], []),
    "reassigning": Case([1], []),
    "degraded": Case([1, 2, 3], [3]),
    "below": Case([1, 3], [3], is_below_minimum=True),
    "offline": Case([3], [], is_offline=True),
}
"""By topic, while broker 3 is down. All have ``min.insync.replicas=2``."""


def run(cluster: Cluster, command: str) -> list[Any]:
    result = CliRunner().invoke(corral, [*command.split(), "--json", "-b", cluster.addresses[1]])
    return [json.loads(line) for line in result.stdout.splitlines()]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3, properties=PATIENT_BROKERS) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.address})
        topics = [NewTopic(name, 1, replica_assignment=[case.replicas]) for name, case in CASES.items()]
        for created in admin.create_topics(topics).values():
            created.result(30)
        producer = Producer({"bootstrap.servers": cluster.address})
        for _ in range(10):
            producer.produce("reassigning", os.urandom(500_000))
        assert producer.flush(30) == 0
        run(cluster, "topic reassign reassigning --brokers 1,2 -r 2 --throttle 1000 --no-wait")
        cluster.kill(3)
        wait_until(lambda: run(cluster, "cluster status")[0].get("offline"))
        yield cluster


@pytest.fixture(scope="module")
def visitor(cluster: Cluster) -> Iterator[Visitor]:
    with running_console(Place("shop", brokers=cluster.addresses[1])) as url:
        yield Visitor(url)


@pytest.mark.parametrize("name", CASES)
def test_commands_and_screens_agree(cluster: Cluster, visitor: Visitor, name: str) -> None:
    _, missing, is_below, is_offline = CASES[name]
    described = run(cluster, f"topic describe {name}")[1]
    if name == "reassigning":
        assert (sorted(described["replicas"]), described["in_sync"]) == ([1, 2], [1])
    if is_offline:
        # Whether the last replica stays in the ISR depends on the kind of controller.
        missing = [] if described["in_sync"] else [3]
    assert described["missing"] == missing
    assert [row["missing"] for row in run(cluster, f"topic describe {name} --under-replicated")] == [missing] * bool(
        missing
    )

    (status,) = run(cluster, "cluster status")
    listed = [
        any(row["topic"] == name for row in status[key]) for key in ("under_replicated", "below_minimum", "offline")
    ]
    assert listed == [bool(missing), is_below, is_offline]

    _, topics = visitor.ask("GET", "shop/topics")
    row = next(dict(zip(topics["columns"], row, strict=True)) for row in topics["topics"] if row[0] == name)
    assert (row["offline"], row["below"], row["missing"]) == (is_offline, is_below, name == "degraded")
    (partition,) = visitor.ask("GET", f"shop/topic?name={name}")[1]["partitions"]
    assert (partition["missing"], partition["is_below_minimum"]) == (missing, is_below)


def test_a_broker_is_not_late_with_a_replica_that_it_is_given(cluster: Cluster, visitor: Visitor) -> None:
    assert [row["late"] for row in visitor.ask("GET", "shop/brokers")[1]["brokers"]] == [0, 0]
    assert [row["not_in_sync"] for row in run(cluster, "cluster status")[0]["brokers"][:2]] == [0, 0]


def test_a_script_finds_both_released_titles_of_the_size(cluster: Cluster) -> None:
    lines = CliRunner().invoke(corral, ["topic", "list", "-b", cluster.addresses[1]]).stdout.splitlines()
    assert lines[0].split() == ["TOPIC", "PARTITIONS", "REPLICAS", "OFFSETS", "RECORDS"]
    assert lines[-1].split() == ["reassigning", "1", "2", "10", "10"]
