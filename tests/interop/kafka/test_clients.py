"""Clients of Kafka in Python, C, Go and Java do their daily work, each at Apache's broker and at Corral's."""

from __future__ import annotations

import subprocess
from contextlib import closing
from typing import TYPE_CHECKING, Final

import pytest

from corral.testing import Server
from tests.support.interop.go_programs import build_go
from tests.support.interop.java_programs import classes_of
from tests.support.interop.kafka_brokers import APACHE, CORRAL, JAVA, LIMIT_S, KafkaBroker
from tests.support.interop.kafka_clients import CLIENTS, Client, GroupMember, KafkaPythonClient, Record
from tests.support.interop.peers import HERE, KAFKA_JARS, LOOPBACK, free_port, java
from tests.support.interop.programs import declared_checks, run_checks_at
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NEWEST_JARS: Final = KAFKA_JARS.with_name("kafka-4")
GO: Final = HERE / "go" / "kafka"
CODECS: Final = ("none", "gzip", "snappy", "lz4", "zstd")
PARTITIONS: Final = 4


@pytest.fixture(scope="module", params=[pytest.param(APACHE, id="apache"), pytest.param(CORRAL, id="corral")])
def broker(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaBroker]:
    with Server() as zookeeper, KafkaBroker(request.param, zookeeper.address, tmp_path_factory.mktemp("kafka")) as one:
        yield one


@pytest.fixture(params=CLIENTS)
def client(request: pytest.FixtureRequest, broker: KafkaBroker) -> Client:
    made: Client = CLIENTS[request.param](broker.address)
    return made


@pytest.fixture
def topic(own_name: str) -> str:
    """The name of a topic that only this test uses; it does not exist yet."""
    return own_name


def receive(member: GroupMember, count: int) -> list[Record]:
    """Poll until there are ``count`` records. Return them sorted."""
    records: list[Record] = []

    def are_there() -> bool:
        records.extend(member.poll())
        return len(records) >= count

    wait_until(are_there, f"{count} records arrive", LIMIT_S)
    return sorted(records)


def test_codecs_and_acknowledgements(client: Client, topic: str) -> None:
    client.create_topic(topic, 1)
    sent = []
    for codec in CODECS:
        for acks in (0, 1, -1):
            name = f"{codec} {acks}"
            records = [Record(f"{name} {n}".encode(), name.encode() * 50, [("codec", codec.encode())]) for n in (1, 2)]
            client.produce(topic, records, acks, codec)
            sent += records
    with closing(client.join(topic, topic)) as consumer:
        assert receive(consumer, len(sent)) == sorted(sent)


def share_with_second_member(client: Client, topic: str, first: GroupMember) -> None:
    """Wait until a second member of the group has half of the partitions."""
    with closing(client.join(topic, topic)) as second:

        def are_shared() -> bool:
            assert first.poll() + second.poll() == []
            return len(first.partitions()) == len(second.partitions()) == PARTITIONS / 2

        wait_until(are_shared, "each member has half of the partitions", LIMIT_S)
        assert first.partitions() | second.partitions() == set(range(PARTITIONS))


def test_members_share_partitions(client: Client, topic: str) -> None:
    """The group begins with the oldest record, and later goes on after its committed offsets."""
    client.create_topic(topic, PARTITIONS)
    old = [Record(str(n).encode(), b"old", []) for n in range(40)]
    client.produce(topic, old, -1, "none")
    with closing(client.join(topic, topic)) as first:
        assert receive(first, len(old)) == sorted(old)
        first.commit()
        # Two members of kafka-python sometimes do not agree within a minute, with Apache's broker either.
        if not isinstance(client, KafkaPythonClient):
            share_with_second_member(client, topic, first)

    new = [Record(str(n).encode(), b"new", []) for n in range(40)]
    client.produce(topic, new, -1, "none")
    with closing(client.join(topic, topic)) as third:
        assert receive(third, len(new)) == sorted(new)


def test_topics(client: Client, topic: str) -> None:
    client.create_topic(topic, 1)
    wait_until(lambda: client.topics().get(topic) == 1, "the topic is there", LIMIT_S)
    client.grow_topic(topic, 3)
    wait_until(lambda: client.topics().get(topic) == 3, "the topic has grown", LIMIT_S)
    client.delete_topic(topic)
    wait_until(lambda: topic not in client.topics(), "the topic is gone", LIMIT_S)


def kcat(broker: KafkaBroker, *arguments: str, text: str = "") -> str:
    command = ["kcat", "-b", broker.address, "-m", "60", *arguments]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_kcat(broker: KafkaBroker) -> None:
    """The broker creates the topic by itself."""
    sent = []
    for codec in CODECS:
        for acks in ("0", "1", "all"):
            line = f"{codec}:{acks}\n"
            kcat(broker, "-P", "-t", "kcat", "-K:", "-H", "a=b", "-z", codec, "-X", f"acks={acks}", text=line)
            sent.append(f"{codec}:{acks} a=b")
    assert '"partitions":[{"partition":0,"leader":0,"replicas":[{"id":0}],"isrs":[{"id":0}]}]' in kcat(
        broker, "-L", "-J", "-t", "kcat"
    )
    assert sorted(kcat(broker, "-C", "-t", "kcat", "-e", "-f", "%k:%s %h\n").splitlines()) == sorted(sent)

    group = ["-G", "kcat", "-X", "auto.offset.reset=earliest", "-e", "-f", "%s\n", "kcat"]
    assert len(kcat(broker, *group).splitlines()) == len(sent)
    kcat(broker, "-P", "-t", "kcat", text="new\n")
    assert kcat(broker, *group) == "new\n"


def test_franz_go(broker: KafkaBroker, tmp_path: Path) -> None:
    program = tmp_path / "checks"
    build_go(GO, program)
    results = run_checks_at([str(program), broker.address], print)
    assert results == dict.fromkeys(declared_checks(GO / "main.go"), "ok")


@pytest.mark.parametrize("jars", [pytest.param(KAFKA_JARS, id="3.9"), pytest.param(NEWEST_JARS, id="newest")])
def test_java(broker: KafkaBroker, jars: Path) -> None:
    program = [*java(jars, classes_of("KafkaRecords", KAFKA_JARS)), "KafkaRecords"]
    results = run_checks_at([*program, broker.address, jars.name], print)
    assert results == dict.fromkeys(declared_checks(JAVA / "KafkaRecords.java"), "ok")


def test_connect(broker: KafkaBroker, tmp_path: Path) -> None:
    """A worker copies the lines of a file into a topic, and from there into another file."""
    source, sink = tmp_path / "source", tmp_path / "sink"
    lines = "".join(f"line {number}\n" for number in range(1000))
    source.write_text(lines)
    converter = "org.apache.kafka.connect.storage.StringConverter"
    worker = {
        "bootstrap.servers": broker.address,
        "key.converter": converter,
        "value.converter": converter,
        "offset.storage.file.filename": tmp_path / "offsets",
        "offset.flush.interval.ms": 500,
        "listeners": f"http://{LOOPBACK}:{free_port()}",
        "plugin.discovery": "service_load",
        "consumer.metadata.max.age.ms": 500,
    }
    connectors = {
        "source": {"connector.class": "FileStreamSource", "file": source, "topic": "lines"},
        "sink": {"connector.class": "FileStreamSink", "file": sink, "topics": "lines"},
    }
    files = []
    for name, settings in {"worker": worker, **connectors}.items():
        file = tmp_path / f"{name}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in {"name": name, **settings}.items()))
        files.append(str(file))
    command = [*java(KAFKA_JARS), "org.apache.kafka.connect.cli.ConnectStandalone"]
    with (tmp_path / "output").open("w") as output:
        process = subprocess.Popen([*command, *files], stdout=output, stderr=subprocess.STDOUT)
    try:
        wait_until(lambda: sink.exists() and sink.read_text() == lines, "the lines are copied", LIMIT_S)
        with source.open("a") as more:
            more.write("later\n")
        wait_until(lambda: sink.read_text() == f"{lines}later\n", "a later line is copied", LIMIT_S)
    except AssertionError:
        print((tmp_path / "output").read_text()[-5000:])
        raise
    finally:
        process.terminate()
        process.wait(LIMIT_S)
