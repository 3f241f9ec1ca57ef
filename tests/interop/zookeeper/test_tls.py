"""Java's clients with TLS: what Apache's tools do with the stores of ``corral certs init``."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING, Final

import pytest
from click.testing import CliRunner

from corral.cli.certs import certs
from corral.testing import Broker, Server
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.interop.zookeeper_shell import SHELL
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from pathlib import Path

KAFKA: Final = java(KAFKA_JARS)


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("stores")
    for name in ("own", "foreign"):
        made = CliRunner().invoke(certs, ["init", str(directory / name), "--user", "alice"])
        assert made.exit_code == 0, made.output
    return directory


def run(command: list[str], text: str = "") -> str:
    done = subprocess.run(
        command,
        input=text,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=OUTSIDE_LIMIT_S,
        check=False,
    )
    return done.stdout


@pytest.mark.short_timeouts
def test_zookeepers_shell(stores: Path) -> None:
    own = stores / "own"
    settings = {
        "client.portUnification": "true",
        "ssl.keyStore.location": str(own / "server.p12"),
        "ssl.keyStore.password": "corral-test",
        "ssl.trustStore.location": str(own / "truststore.p12"),
        "ssl.trustStore.password": "corral-test",
    }
    with Server(properties=settings) as server:
        command = [*SHELL, "-server", str(server.address), "-client-configuration"]
        assert "x509: CN=alice,O=Corral" in run([*command, str(own / "alice-zookeeper.properties"), "whoami"])
        refused = run([*command, str(stores / "foreign" / "alice-zookeeper.properties"), "-timeout", "3000", "whoami"])
        assert "CN=alice" not in refused


def test_kafkas_tools(stores: Path) -> None:
    own = stores / "own"
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SSL",
        "ssl.keystore.location": str(own / "server.p12"),
        "ssl.keystore.password": "corral-test",
        "ssl.truststore.location": str(own / "truststore.p12"),
        "ssl.truststore.password": "corral-test",
        "ssl.client.auth": "required",
    }
    with Broker(properties=settings) as broker:
        server = ["--bootstrap-server", str(broker.address), "--topic", "t"]
        mine = str(own / "alice-kafka.properties")
        producer = [*KAFKA, "kafka.tools.ConsoleProducer", *server, "--request-timeout-ms", "60000"]
        run([*producer, "--producer.config", mine], "one\ntwo\n")
        consumer = [*KAFKA, "org.apache.kafka.tools.consumer.ConsoleConsumer", *server, "--from-beginning"]
        limits = ["--max-messages", "2", "--timeout-ms"]
        assert "one\ntwo\n" in run([*consumer, *limits, "60000", "--consumer.config", mine])
        theirs = str(stores / "foreign" / "alice-kafka.properties")
        assert "total of 0 messages" in run([*consumer, *limits, "5000", "--consumer.config", theirs])
