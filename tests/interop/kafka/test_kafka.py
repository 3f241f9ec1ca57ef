"""Kafka's brokers, which share all that they know through ZooKeeper, on an ensemble of Corral servers.

Kafka 3.9 is the last whose brokers do so. What they need: sessions with ephemeral znodes for brokers and controller,
watches on all of it, sequential znodes for notifications, and multis that depend on the controller's epoch.
"""

from __future__ import annotations

import json
import signal
import subprocess
import threading
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final

import pytest
from kazoo.exceptions import NoNodeError

from corral.testing import Ensemble
from tests.support.interop.kafka_brokers import APACHE, LIMIT_S, KafkaBroker
from tests.support.interop.kazoo_clients import ClientFactory
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.waiting import PATIENT_MEMBERS, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from kazoo.client import KazooClient

TOPIC: Final = "orders"
MESSAGES: Final = 4000
JAVA: Final = java(KAFKA_JARS)


def new_broker(number: int, zookeeper: str, directory: Path) -> KafkaBroker:
    directory.mkdir()
    settings = {"broker_id": number, "offsets_topic_replication_factor": 2}
    return KafkaBroker(APACHE, f"{zookeeper}/kafka", directory, **settings)


class Producer:
    """Sends numbered messages, 500 a second, each until all replicas in step have it, and have it once."""

    def __init__(self, brokers: str, properties: Path) -> None:
        properties.write_text("enable.idempotence=true\nretries=2147483647\n")
        tool = ["org.apache.kafka.tools.VerifiableProducer", "--bootstrap-server", brokers, "--topic", TOPIC]
        how = ["--acks", "-1", "--throughput", "500", "--max-messages", str(MESSAGES)]
        how += ["--producer.config", str(properties)]
        self._process = subprocess.Popen([*JAVA, *tool, *how], stdout=subprocess.PIPE, text=True)
        self.acknowledged: set[str] = set()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            told = _event(line)
            if told.get("name") == "producer_send_success":
                self.acknowledged.add(told["value"])

    def wait_for(self, count: int) -> None:
        wait_until(lambda: len(self.acknowledged) >= count, f"{count} messages are acknowledged", LIMIT_S)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join(LIMIT_S)
        assert self._process.stdout is not None
        self._process.stdout.close()


def _event(line: str) -> dict[str, Any]:
    """What one of Kafka's verifiable programs prints; whatever else stands there is nothing."""
    return dict(json.loads(line)) if line.startswith("{") else {}


def consumed(brokers: str, count: int) -> list[str]:
    """The values of the first ``count`` messages that a consumer group gets."""
    tool = ["org.apache.kafka.tools.VerifiableConsumer", "--bootstrap-server", brokers, "--topic", TOPIC]
    how = ["--group-id", "readers", "--reset-policy", "earliest", "--max-messages", str(count), "--verbose"]
    done = subprocess.run([*JAVA, *tool, *how], capture_output=True, text=True, timeout=LIMIT_S, check=True)
    events = map(_event, done.stdout.splitlines())
    return [event["value"] for event in events if event.get("name") == "record_data"]


@pytest.fixture
def ensemble() -> Iterator[Ensemble]:
    with Ensemble(3, in_process=False, properties=PATIENT_MEMBERS) as started:
        yield started


@pytest.fixture
def client(ensemble: Ensemble) -> Iterator[KazooClient]:
    with ClientFactory(ensemble.address) as factory:
        yield factory()


def controller(client: KazooClient) -> int | None:
    try:
        return int(json.loads(client.retry(client.get, "/kafka/controller")[0])["brokerid"])
    except NoNodeError:
        return None


def in_step(client: KazooClient) -> list[list[int]]:
    """The replicas in step of each partition, as the controller has written them."""
    root = f"/kafka/brokers/topics/{TOPIC}/partitions"
    parts = client.retry(client.get_children, root)
    states = [json.loads(client.retry(client.get, f"{root}/{part}/state")[0]) for part in parts]
    return [sorted(state["isr"]) for state in states]


@pytest.mark.soak  # In CI, Apache's brokers use a single server of ours, and Curator sees leaders die.
def test_brokers_go_on_while_leaders_die(ensemble: Ensemble, client: KazooClient, tmp_path: Path) -> None:
    """The ensemble's leader dies, then the controller: what was acknowledged is there, and whoever left is gone."""
    with ExitStack() as until_end:
        brokers = [
            until_end.enter_context(new_broker(number, ensemble.address, tmp_path / str(number))) for number in (0, 1)
        ]
        addresses = ",".join(broker.address for broker in brokers)
        topic = ["--create", "--topic", TOPIC, "--partitions", "4", "--replication-factor", "2"]
        command = [*JAVA, "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", addresses, *topic]
        subprocess.run(command, check=True, capture_output=True, timeout=LIMIT_S)
        wait_until(lambda: in_step(client) == [[0, 1]] * 4, "all replicas are in step", LIMIT_S)

        producer = Producer(addresses, tmp_path / "producer.properties")
        until_end.callback(producer.close)
        producer.wait_for(500)
        ensemble.kill(ensemble.leader())
        producer.wait_for(1500)

        first = controller(client)
        assert first is not None
        brokers[first].end(signal.SIGKILL)
        ensemble.expire_session(client.retry(client.exists, f"/kafka/brokers/ids/{first}").ephemeralOwner)
        producer.wait_for(2500)
        wait_until(lambda: controller(client) == 1 - first, "the other broker is the controller", LIMIT_S)
        wait_until(lambda: in_step(client) == [[1 - first]] * 4, "the dead broker is out of step", LIMIT_S)

        brokers[first].start()
        wait_until(lambda: in_step(client) == [[0, 1]] * 4, "all replicas are in step", LIMIT_S)
        producer.wait_for(MESSAGES)
        assert sorted(map(int, consumed(addresses, MESSAGES))) == list(range(MESSAGES))

        for broker in brokers:
            broker.end(signal.SIGTERM)
        assert client.get_children("/kafka/brokers/ids") == []
        assert client.exists("/kafka/controller") is None
