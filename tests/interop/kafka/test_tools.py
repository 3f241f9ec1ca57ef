"""Kafka's command-line tools say the same about a broker of Corral as about one of Apache Kafka."""

from __future__ import annotations

import json
import re
import subprocess
from typing import TYPE_CHECKING, Final

import pytest

from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS, LOOPBACK
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


TOOLS: Final = "org.apache.kafka.tools"
TOPICS: Final = f"{TOOLS}.TopicCommand"
CONFIGS: Final = "kafka.admin.ConfigCommand"
MOVES: Final = f"{TOOLS}.reassign.ReassignPartitionsCommand"
ELECTIONS: Final = f"{TOOLS}.LeaderElectionCommand"
OF_T1: Final = "--entity-type topics --entity-name t1"
COMMANDS: Final = [
    f"{TOPICS} --create --topic t1 --partitions 3 --replication-factor 1 --config retention.ms=100000",
    f"{TOPICS} --create --topic t1",
    f"{TOPICS} --create --topic t2 --replication-factor 3",
    f"{TOPICS} --create --topic t2 --partitions 0",
    f"{TOPICS} --create --topic bad/name",
    f"{TOPICS} --create --topic t3 --replica-assignment 0,0",
    f"{TOPICS} --create --topic t4 --config retention.ms=long",
    f"{TOPICS} --create --topic t4 --config nonsense=1",
    f"{TOPICS} --create --topic t.4",
    f"{TOPICS} --create --topic t_4",
    f"{TOPICS} --alter --topic t1 --partitions 5",
    f"{TOPICS} --alter --topic t1 --partitions 5",
    f"{TOPICS} --alter --topic t1 --partitions 2",
    f"{TOPICS} --describe",
    f"{TOPICS} --describe --topic none",
    f"{TOPICS} --list",
    f"{CONFIGS} --alter {OF_T1} --add-config cleanup.policy=[compact,delete],segment.bytes=1000000",
    f"{CONFIGS} --describe {OF_T1}",
    f"{CONFIGS} --alter {OF_T1} --delete-config cleanup.policy",
    f"{CONFIGS} --describe {OF_T1} --all",
    f"{CONFIGS} --alter {OF_T1} --add-config nonsense=1",
    f"{CONFIGS} --alter --entity-type brokers --entity-default --add-config log.segment.bytes=2000000",
    f"{CONFIGS} --alter --entity-type brokers --entity-name 0 --add-config log.retention.ms=90000000",
    f"{CONFIGS} --alter --entity-type brokers --entity-name 0 --add-config broker.id=7",
    f"{CONFIGS} --describe --entity-type brokers --entity-default",
    f"{CONFIGS} --describe --entity-type brokers --entity-name 0",
    f"{CONFIGS} --describe --entity-type brokers --entity-name 0 --all",
    f"{CONFIGS} --describe {OF_T1} --all",
    f"{CONFIGS} --alter --entity-type clients --entity-name c --add-config producer_byte_rate=1000",
    f"{CONFIGS} --describe --entity-type clients",
    f"{CONFIGS} --alter --entity-type users --entity-name u --add-config SCRAM-SHA-256=[password=x]",
    f"{CONFIGS} --describe --entity-type users",
    f"{MOVES} --execute --reassignment-json-file moves.json",
    f"{MOVES} --verify --reassignment-json-file moves.json",
    f"{MOVES} --list",
    f"{MOVES} --generate --topics-to-move-json-file topics.json --broker-list 0",
    f"{ELECTIONS} --election-type preferred --all-topic-partitions",
    f"{ELECTIONS} --election-type preferred --topic t1 --partition 0",
    f"{ELECTIONS} --election-type unclean --topic t1 --partition 0",
    f"{ELECTIONS} --election-type preferred --topic none --partition 0",
    f"{TOOLS}.LogDirsCommand --describe --topic-list t3",
    f"{TOOLS}.TransactionsCommand list",
    f"{TOPICS} --delete --topic t1",
    f"{TOPICS} --delete --topic t1",
    f"{TOPICS} --list",
]

AWAITED: Final = ("log.segment.bytes=2000000", "log.retention.ms=90000000")
"""Apache's broker acts on a change of its own settings a moment later. It reads all others from ZooKeeper."""

_VARIABLE: Final = (
    (r"TopicId: \S+", "TopicId: ID"),
    (r"(zookeeper\.connect|log\.dirs)=\S+", r"\1="),
    ("Elr: N/A", "Elr: "),  # with ZooKeeper, Apache does not serve DescribeTopicPartitions
    (r"log4j:.*\n", ""),
    (r"\s+at .*", ""),
)
"""What differs between two clusters of the same kind."""


@pytest.fixture(scope="module")
def zookeeper() -> Iterator[Server]:
    with Server(in_process=False) as server:
        yield server


@pytest.fixture(scope="module")
def program() -> list[str]:
    return compiled("KafkaTools", KAFKA_JARS)


def outputs(program: list[str], broker: KafkaBroker, directory: Path) -> list[str]:
    """What each command prints, without what differs between any two brokers; lines in sorted order."""
    (directory / "moves.json").write_text(
        json.dumps({"version": 1, "partitions": [{"topic": "t1", "partition": 0, "replicas": [0]}]})
    )
    (directory / "topics.json").write_text(json.dumps({"version": 1, "topics": [{"topic": "t1"}]}))
    commands = []
    for command in COMMANDS:
        tool, *words = command.split()
        commands.append("\t".join([tool, "--bootstrap-server", broker.address, *words]))
        if words[-1] in AWAITED:
            commands.append(f"await\t{broker.address}\t0\t{words[-1]}")
    (directory / "commands").write_text("\n".join(commands))
    done = subprocess.run(
        [*program, "commands"], cwd=directory, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S, check=True
    )
    text = done.stdout.replace(broker.address, f"{LOOPBACK}:PORT").replace(str(broker.logs), "LOGS")
    for pattern, replacement in _VARIABLE:
        text = re.sub(pattern, replacement, text)
    return ["\n".join(sorted(part.splitlines())) for part in text.split("$ ")[1:]]


@pytest.mark.soak  # CI runs these tools in test_cluster_tools.py, and compares Kafka 4's in test_tools_kafka4.py.
def test_tools(zookeeper: Server, program: list[str], tmp_path: Path) -> None:
    """The same commands, valid and invalid, one after the other at both brokers."""
    found = {}
    for name, command in (("apache", APACHE), ("corral", CORRAL)):
        directory = tmp_path / name
        directory.mkdir()
        with KafkaBroker(command, f"{zookeeper.address}/{name}", directory) as broker:
            found[name] = outputs(program, broker, directory)
    assert len(found["apache"]) == len(COMMANDS)
    for expected, actual in zip(found["apache"], found["corral"], strict=True):
        assert actual == expected
