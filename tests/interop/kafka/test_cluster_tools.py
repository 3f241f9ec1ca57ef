"""Kafka's own programs on three brokers: those of its system tests, and the tools of administrators."""

from __future__ import annotations

import json
import signal
import subprocess
from typing import TYPE_CHECKING, Final, Self

import pytest

from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import CORRAL, LIMIT_S, LOGGING
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.interop.kafka_load import everything
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.waiting import wait_until
from tests.support.zookeeper.expiry import expire_owner

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence
    from pathlib import Path
    from types import TracebackType

PACKAGE: Final = "org.apache.kafka.tools."
RECORDS: Final = 6000
PARTITIONS: Final = 3
NOT_OUTPUT: Final = ("$ ", "log4j:", "exit", "KafkaTools$Ended", "\tat ")
"""Beginnings of lines that come from running many tools in one JVM."""


def program(name: str, *arguments: str) -> Generator[str]:
    """Run a program in a JVM of its own. Returns what it prints, line by line; it must succeed."""
    command = [*java(KAFKA_JARS), LOGGING, PACKAGE + name, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield from map(str.rstrip, process.stdout)
        finally:
            process.kill()
    assert process.returncode == 0


class Tools:
    """Runs tools one after the other, all in one JVM."""

    def __init__(self, command: Sequence[str], addresses: str) -> None:
        self._addresses = addresses
        self._process = subprocess.Popen(
            [*command, "/dev/stdin"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._process.kill()
        self._process.communicate()

    def run(self, tool: str, *arguments: str) -> list[str]:
        """What a tool prints. It must succeed."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        name = tool if tool.startswith("kafka.") else PACKAGE + tool
        self._process.stdin.write("\t".join([name, "--bootstrap-server", self._addresses, *arguments]) + "\n")
        self._process.stdin.flush()
        printed = []
        for line in map(str.rstrip, self._process.stdout):
            if line.startswith("status "):
                assert line == "status 0", "\n".join(printed)
                return [each for each in printed if each and not each.startswith(NOT_OUTPUT)]
            printed.append(line)
        raise AssertionError("\n".join(printed))


@pytest.fixture(scope="module")
def zookeeper() -> Iterator[Server]:
    with Server(in_process=False) as server:
        yield server


@pytest.fixture(scope="module")
def cluster(zookeeper: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    # The controller would be quicker than the tool that elects leaders.
    settings = {"auto_leader_rebalance_enable": "false"}
    with KafkaCluster(zookeeper.address, tmp_path_factory.mktemp("brokers"), [CORRAL] * 3, **settings) as cluster:
        yield cluster


@pytest.fixture
def tools(cluster: KafkaCluster) -> Iterator[Tools]:
    with Tools(compiled("KafkaTools", KAFKA_JARS), cluster.addresses) as tools:
        yield tools


@pytest.mark.soak  # CI kills brokers under Java's clients in test_coordinators.py.
def test_system_test_programs_lose_nothing(zookeeper: Server, cluster: KafkaCluster, tmp_path: Path) -> None:
    """A broker is killed and comes back while each of the programs runs: the one that it needs most."""
    cluster.create("input", PARTITIONS)
    cluster.create("output", PARTITIONS)
    config = tmp_path / "producer.properties"
    config.write_text("enable.idempotence=true\nretries=2147483647\nmax.in.flight.requests.per.connection=5\n")

    def disturbed(lines: Iterator[str], needed: tuple[str, int], after: int) -> Iterator[str]:
        """Kill the leader of a partition after some lines, and start it again after as many."""
        victim = None
        for count, line in enumerate(lines):
            if count == after:
                leader = cluster.partitions()[needed].leader
                victim = cluster.brokers[leader]
                victim.end(signal.SIGKILL)
                expire_owner(zookeeper, f"/brokers/ids/{leader}")
            elif count == 2 * after:
                assert victim is not None
                victim.start()
            yield line
        assert victim is not None
        assert count >= 2 * after
        cluster.wait_until_in_sync()

    place = ["--bootstrap-server", cluster.addresses, "--topic", "input", "--max-messages", str(RECORDS)]
    sent = {}
    writing = program("VerifiableProducer", *place, "--throughput", "1500", "--producer.config", str(config))
    for event in map(json.loads, disturbed(writing, ("input", 0), RECORDS // 4)):
        assert event["name"] != "producer_send_error", event
        if event["name"] == "producer_send_success":
            sent[event["partition"], event["offset"]] = int(event["value"])
    assert sorted(sent.values()) == list(range(RECORDS))

    read = {}
    reading = program("VerifiableConsumer", *place, "--group-id", "readers", "--verbose")
    for event in map(json.loads, disturbed(reading, ("__consumer_offsets", 0), RECORDS // 4)):
        if event["name"] == "record_data":
            read[event["partition"], event["offset"]] = int(event["value"])
        assert event.get("success", True), event
    assert read == sent

    topics = ["--broker-list", cluster.addresses, "--input-topic", "input", "--output-topic", "output"]
    group = ["--consumer-group", "copiers", "--group-mode", "--use-group-metadata", "--input-partition", "-1"]
    how = ["--transactional-id", "copier", "--transaction-size", "50", "--enable-random-aborts"]
    copying = program("TransactionalMessageCopier", *topics, *group, *how)
    reports = list(disturbed(copying, ("output", 0), 30))
    assert "ShutdownComplete" in reports[-1]
    copies = everything(cluster.addresses, "output")
    for partition in range(PARTITIONS):
        expected = [value for (place, _), value in sorted(sent.items()) if place == partition]
        assert [value for _, value in copies[partition]] == expected
    cluster.check_replicas()


def test_administration(cluster: KafkaCluster, tools: Tools, tmp_path: Path) -> None:
    """One broker is away and comes back, leaders return to it, and replicas move."""
    topics, moves = "TopicCommand", "reassign.ReassignPartitionsCommand"
    tools.run(topics, "--create", "--topic", "moved", "--replica-assignment", "0:1,1:2,2:0")
    everywhere = ["--broker-list", cluster.addresses]
    assert len(list(program("VerifiableProducer", *everywhere, "--topic", "moved", "--max-messages", "300"))) > 300
    wait_until(lambda: not tools.run(topics, "--describe", "--under-replicated-partitions"), "all are in sync")
    cluster.brokers[0].end(signal.SIGTERM)

    def described(option: str) -> list[list[str]]:
        return [line.split("\t")[2:5] for line in tools.run(topics, "--describe", "--topic", "moved", option)]

    missing = [["Partition: 0", "Leader: 1", "Replicas: 0,1"], ["Partition: 2", "Leader: 2", "Replicas: 2,0"]]
    for option in ("--under-replicated-partitions", "--under-min-isr-partitions"):
        wait_until(lambda option=option: described(option) == missing, f"{option} shows {missing}")
    assert tools.run(topics, "--describe", "--unavailable-partitions") == []
    cluster.brokers[0].start()
    cluster.wait_until_in_sync()
    wait_until(lambda: not tools.run(topics, "--describe", "--under-replicated-partitions"), "all are in sync")

    place = ["--topic", "moved", "--partition", "0"]
    chosen = tools.run("LeaderElectionCommand", "--election-type", "preferred", *place)
    assert chosen == ["Successfully completed leader election (PREFERRED) for partitions moved-0"]
    wait_until(lambda: cluster.partitions()["moved", 0].leader == 0, "the metadata show the leader")

    plan = {"version": 1, "partitions": [{"topic": "moved", "partition": 0, "replicas": [2, 1]}]}
    (tmp_path / "moves.json").write_text(json.dumps(plan))
    file = ["--reassignment-json-file", str(tmp_path / "moves.json")]
    started = tools.run(moves, "--execute", *file, "--throttle", "10000000")
    assert started[-1] == "Successfully started partition reassignment for moved-0"
    done = "Reassignment of partition moved-0 is completed."
    wait_until(lambda: done in tools.run(moves, "--verify", *file), "the replica has moved", LIMIT_S)
    assert tools.run(moves, "--list") == ["No partition reassignments found."]

    def placement() -> tuple[int, list[int], list[int]]:
        moved = cluster.partitions()["moved", 0]
        return moved.leader, moved.replicas, sorted(moved.isrs)

    wait_until(lambda: placement() == (2, [2, 1], [1, 2]), "the metadata show the replicas")
    for entity in ("brokers", "topics"):
        settings = ("kafka.admin.ConfigCommand", "--describe", "--entity-type", entity)
        wait_until(lambda settings=settings: "throttled" not in str(tools.run(*settings)), "the throttle is gone")
    wait_until(lambda: not (cluster.brokers[0].logs / "moved-0").exists(), "the old replica is deleted")
    cluster.check_replicas()

    checking = program(
        "ReplicaVerificationTool",
        *everywhere,
        "--topics-include",
        "moved",
        "--time",
        "-2",
        "--report-interval-ms",
        "500",
    )
    assert "max lag is 0 for partition" in next(line for line in checking if "max lag" in line)
    checking.close()
