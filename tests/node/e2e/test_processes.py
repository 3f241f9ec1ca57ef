"""Nodes as the commands run them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from corral.node import member_process
from corral.node.startup import read_storage
from corral.ops.processes.broker_arguments import is_port_taken
from corral.ops.processes.node_status import ask_controller
from corral.system.net.address import parse_address
from tests.support.cli.recommendations import follow
from tests.support.nodes import Nodes
from tests.support.waiting import LIMIT_S, until, wait_until

CORRAL = (sys.executable, "-m", "corral")
pytestmark = pytest.mark.slow


def corral(*arguments: object, script: str = "", status: int | None = 0) -> str:
    done = subprocess.run(
        [*CORRAL, *map(str, arguments)], input=script, capture_output=True, text=True, timeout=2 * LIMIT_S, check=False
    )
    assert status in (None, done.returncode), done.stdout + done.stderr
    return done.stdout + done.stderr


def member_of(pid: int) -> int:
    (child,) = subprocess.check_output(["pgrep", "-P", str(pid)], text=True).split()
    return int(child)


def listening_ports(*pids: int) -> set[int]:
    sockets = {str(path.readlink()) for pid in pids for path in Path(f"/proc/{pid}/fd").iterdir() if path.exists()}
    tables = (Path(f"/proc/net/{name}") for name in ("tcp", "tcp6"))
    rows = [line.split() for table in tables if table.exists() for line in table.read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}


def test_a_node_and_its_member_end_together(tmp_path: Path) -> None:
    started: list[subprocess.Popen[str]] = []

    def start() -> subprocess.Popen[str]:
        started.append(subprocess.Popen([*CORRAL, "broker", path], stdout=subprocess.PIPE, text=True, process_group=0))
        assert "is ready for Kafka clients" in started[-1].stdout.readline()
        return started[-1]

    with Nodes(tmp_path, (1,)) as nodes:
        login = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b";'
        path = nodes.write(
            1,
            nodes.bootstrap(1),
            "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "sasl.mechanism.controller.protocol=PLAIN\nsasl.enabled.mechanisms=PLAIN",
            f"listener.name.controller.plain.sasl.jaas.config={login}",
            roles="broker,controller",
        )
        controller, broker = (parse_address(each[1]).port for each in (nodes.controllers, nodes.brokers))
        try:
            node = start()
            assert listening_ports(node.pid, member_of(node.pid)) == {controller, broker}
            assert f"port {controller} of 127.0.0.1 is in use" in corral(
                "broker",
                path,
                "--override",
                f"listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller}",
                status=1,
            )
            corral("topic", "produce", "-b", nodes.brokers[1], "orders", script="one\n")
            (tmp_path / "client").write_text(
                f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n"
            )
            shell = ("shell", "--server", nodes.controllers[1], "--client-configuration", tmp_path / "client")
            assert "[orders]" in corral(*shell, "ls", "/brokers/topics")
            node.send_signal(signal.SIGSTOP)
            wait_until(lambda: ask_controller(nodes.config(1).node).mode == "leader", "the member serves alone")
            node.kill()
            wait_until(lambda: not is_port_taken(controller), "the member has ended")

            node = start()
            os.kill(member_of(node.pid), signal.SIGKILL)
            assert node.wait(LIMIT_S) == 1

            node = start()
            os.killpg(node.pid, signal.SIGTERM)
            assert node.wait(LIMIT_S) == 0
            assert not is_port_taken(controller)

            (nodes.data(1) / "__cluster_metadata-1").rename(tmp_path / "lost")
            follow(corral("broker", path, status=1), "recover --new-cluster", path)
            start()
            assert "orders" in corral("topic", "list", "-b", nodes.brokers[1])
        finally:
            for process in started:
                process.kill()
                process.communicate()


@pytest.mark.short_timeouts
async def test_a_member_that_hangs_is_killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_process, "_PING_S", 0.01)
    monkeypatch.setattr(member_process, "_MISSED_PINGS_MAX", 10_000)
    with Nodes(tmp_path, (1,)) as nodes:
        nodes.write(1, nodes.voters(1))
        config = nodes.config(1)
        member = member_process.MemberProcess(read_storage(config, config.node, accepts_loss=False).member)
        await member.start()
        try:
            echoes, feed = [], member._reader.feed_data
            member._reader.feed_data = lambda data: echoes.append(data) or feed(data)
            await until(lambda: len(echoes) > 3)
            member._process.send_signal(signal.SIGSTOP)
            monkeypatch.setattr(member_process, "_MISSED_PINGS_MAX", 10)
            await until(member.stopped.is_set)
            assert "has ended with status -9" in str(member.failed)
        finally:
            await member.stop()
