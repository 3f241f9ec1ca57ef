"""``corral cluster`` with real processes on this machine."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import threading
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import KafkaError, Producer

from corral.cli.main import corral as command
from corral.jute.ops import OpCode
from corral.sync import connect
from corral.zookeeper.server.config import load
from corral.zookeeper.server.sessions import session_password
from tests.support.cli.timeouts import lengthen_timeouts
from tests.support.interop.peers import free_base_port
from tests.support.waiting import wait_until
from tests.support.zookeeper import raw

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.slow

PATIENCE_S = 120.0


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(command, [str(argument) for argument in arguments])


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """Of a cluster of three brokers, which is stopped at the end."""
    directory = tmp_path / "cluster"
    assert run("cluster", "init", directory, "--servers", "1", "--base-port", free_base_port()).exit_code == 0
    lengthen_timeouts(directory)
    yield directory
    assert run("cluster", "stop", directory).exit_code == 0


def addresses(directory: Path) -> str:
    lines = [line for path in directory.glob("brokers/*/*.properties") for line in path.read_text().splitlines()]
    return ",".join(line.partition("//")[2].split(",")[0] for line in lines if line.startswith("listeners="))


class Writer(threading.Thread):
    """Writes records one after the other until it is stopped."""

    def __init__(self, servers: str) -> None:
        super().__init__()
        settings = {"acks": "all", "enable.idempotence": True, "log_level": 0, "error_cb": lambda _: None}
        self._producer = Producer({"bootstrap.servers": servers, **settings})
        self._is_ending = threading.Event()
        self.errors: list[KafkaError] = []
        self.written = 0

    def run(self) -> None:
        while not self._is_ending.is_set():
            self._producer.produce("t", b"%d" % self.written, on_delivery=self._delivered)
            self._producer.flush()
            self._is_ending.wait(0.02)

    def _delivered(self, error: KafkaError | None, _: object) -> None:
        self.written += 1
        if error is not None:
            self.errors.append(error)

    def end(self) -> None:
        self._is_ending.set()
        self.join(PATIENCE_S)
        assert not self.is_alive()


@pytest.mark.short_timeouts(scale=2)
def test_nodes_restart_in_turn_although_a_controller_hangs(tmp_path: Path) -> None:
    target = tmp_path / "k"
    assert run("cluster", "init", target, "--kraft", "--base-port", free_base_port()).exit_code == 0
    first, second, third = (target / "brokers" / str(number) for number in (1, 2, 3))
    servers = addresses(target)

    def wait_for(text: str, *arguments: str | Path) -> None:
        """With these timeouts, a single probe can fail because the host stalls."""
        wait_until(lambda: text in run(*arguments).output, text, PATIENCE_S)

    try:
        assert run("start", first).exit_code == 0
        wait_for("has not joined its cluster", "status", first)
        wait_for("the broker runs, but serves no clients", "doctor", first)
        assert run("cluster", "start", target).exit_code == 0
        assert run("topic", "create", "t", "-p", 3, "-r", 3, "-b", servers).exit_code == 0
        assert run("safe-to-stop", first, "--wait", PATIENCE_S).output == "Safe to stop.\n"
        wait_for("3 of 3 in sync", "status", first)
        parent = (third / "data" / "corral-broker.pid").read_text().strip()
        child = int(subprocess.check_output(["pgrep", "-P", parent]))
        os.kill(child, signal.SIGSTOP)
        assert run("safe-to-stop", first).exit_code == 1
        wait_for("DEGRADED: voter 3 does not follow the leader", "cluster", "status", "-b", servers)

        writer = Writer(servers)
        writer.start()
        result = run("cluster", "restart", target)
        writer.end()
        assert result.exit_code == 0, result.output
        assert writer.errors == []
        assert writer.written > 0
        records = run("topic", "consume", "t", "-b", servers).stdout.split()
        assert sorted(map(int, records)) == list(range(writer.written))

        assert run("stop", third).exit_code == 0
        wait_for("does not follow the leader", "doctor", first)
        result = run("stop", second)
        assert (result.exit_code, result.stdout) == (0, "Stopping corral ... STOPPED\n")
        assert result.stderr.startswith("Warning: this stop is not safe:")
        wait_until(lambda: run("status", first).exit_code == 2, "the lost quorum is reported", PATIENCE_S)
        wait_until(lambda: run("status", first, "--local").exit_code == 0, "a probe still passes", PATIENCE_S)
    finally:
        run("cluster", "stop", target)


def end_session_of(directory: Path, broker_id: int) -> None:
    """Closes the session of a killed broker, whose expiry would take long."""
    port = load(next(directory.rglob("zoo.cfg")), environment={}).client_port
    with connect(f"127.0.0.1:{port}") as zk:
        owner = zk.get(f"/brokers/ids/{broker_id}").stat.ephemeral_owner
    with raw.Client(port, renew=(owner, session_password(owner))) as session:
        session.do(OpCode.CLOSE_SESSION, b"")


def test_life_of_a_cluster(directory: Path) -> None:
    result = run("cluster", "start", directory)
    assert result.exit_code == 0, result.output
    servers = addresses(directory)
    for name, replicas in (("t", 3), ("single", 1)):
        assert run("topic", "create", name, "-p", 3, "-r", replicas, "-b", servers).exit_code == 0
    result = run("cluster", "status", directory)
    assert result.exit_code == 0, result.output
    assert result.output.startswith("All is well: 3 brokers run")

    controller = json.loads(run("cluster", "status", directory, "--json").output)["controller"]
    writer = Writer(servers)
    writer.start()
    result = run("cluster", "restart", directory)
    writer.end()
    assert result.exit_code == 0, result.output
    *others, last, server = [line.partition(":")[0] for line in result.output.splitlines() if "Stopping" in line]
    assert {*others, last} == {"broker 1", "broker 2", "broker 3"}
    assert (last, server) == (f"broker {controller}", "server 1")
    assert writer.errors == []
    assert writer.written > 0

    os.kill(int((directory / "brokers" / "2" / "data" / "corral-broker.pid").read_text()), signal.SIGKILL)
    assert "broker 2" in run("cluster", "status", directory).output
    end_session_of(directory, 2)
    wait_until(lambda: run("cluster", "status", "-b", servers).exit_code == 2, "the loss is noticed", PATIENCE_S)

    def damage() -> tuple[str, list[int], list[str]]:
        found = json.loads(run("cluster", "status", directory, "--json").output)
        return found["condition"], found["missing_brokers"], [each["topic"] for each in found["offline"]]

    wait_until(lambda: damage() == ("failing", [2], ["single"]), "new leaders are elected", PATIENCE_S)
    assert run("cluster", "start", directory).exit_code == 0
    assert run("cluster", "status", directory).exit_code == 0
    result = run("cluster", "verify", directory)
    assert result.exit_code == 0, result.output
    assert "Partitions: 6 equal, 0 different, 0 not compared; 3 with only one replica\nEnsemble: equal" in result.output

    broker = directory / "brokers" / "1"
    wait_until(lambda: run("status", broker).exit_code == 0, "the broker serves", PATIENCE_S)
    assert run("stop", next(directory.rglob("zoo.cfg"))).exit_code == 0
    wait_until(lambda: run("status", broker).exit_code == 2, "the lost quorum is reported", PATIENCE_S)
    assert run("cluster", "start", directory).exit_code == 0
