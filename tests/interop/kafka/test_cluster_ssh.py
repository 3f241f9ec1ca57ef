"""``corral cluster`` over ssh: all hosts of a file are this machine, behind an ssh server of the test's own."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner, Result

from corral.cli.main import corral
from tests.support.cli.timeouts import lengthen_timeouts
from tests.support.interop.peers import LOOPBACK, free_base_port
from tests.support.interop.ssh_server import REMOTE_COMMAND, SshServer

if TYPE_CHECKING:
    from pathlib import Path


def run(*arguments: str | int | Path) -> Result:
    return CliRunner().invoke(corral, ["cluster", *map(str, arguments)])


@pytest.mark.soak  # CI has ssh in the next test, and the order of a restart in test_cluster_processes.py.
def test_hosts_of_a_file(tmp_path: Path) -> None:
    directory = tmp_path / "it's a cluster"
    hosts = tmp_path / "hosts"
    with SshServer(tmp_path) as ssh:
        given = ("--on", LOOPBACK, "--at", directory, "--brokers", "2", "--base-port", free_base_port())
        result = run("init", hosts, "--ssh-command", ssh.client, *given)
        assert result.exit_code == 0, result.output
        files = [line.partition(" ")[2] for line in hosts.read_text().splitlines()]
        hosts.unlink()
        result = run("init", hosts, "--ssh-command", ssh.client, *given)
        assert result.exit_code == 1
        assert "zookeeper/zoo.cfg exists already" in result.output
        server, first, second = files
        hosts.write_text("".join(f"{host} {file}\n" for host, file in zip("abc", (second, server, first), strict=True)))
        config = tmp_path / "ssh_config"
        config.write_text("Host a b c\n  HostName 127.0.0.1\n" + config.read_text())

        def control(verb: str, *options: str) -> Result:
            return run(verb, hosts, "--ssh-command", ssh.client, "--remote-command", REMOTE_COMMAND, *options)

        try:
            result = control("start")
            assert result.exit_code == 0, result.output
            found = json.loads(control("status", "--json").output)
            assert found["condition"] == "healthy"
            assert [each["address"] is not None for each in found["brokers"]] == [True, True]
            assert {each["server"]: each["kind"] for each in found["members"]} == {
                "a": "broker",
                "b": "server",
                "c": "broker",
            }
            result = control("restart")
            assert result.exit_code == 0, result.output
            order = [line.partition(":")[0] for line in result.output.splitlines() if "Stopping" in line]
            # The controller is the last one of the brokers.
            assert (sorted(order[:2]), order[2:]) == (["a", "c"], ["b"])
        finally:
            result = control("stop")
        assert result.exit_code == 0, result.output
        result = control("status")
        assert result.exit_code == 2
        assert "FAILING: no broker answers" in result.output


def test_secured_nodes(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    with SshServer(tmp_path) as ssh:
        remote = ("--ssh-command", ssh.client, "--remote-command", REMOTE_COMMAND)
        given = ("--on", LOOPBACK, "--at", tmp_path / "it's", "--base-port", free_base_port(), *remote)
        result = run("init", "hosts", "--kraft", "--secure", *given)
        assert result.exit_code == 0, result.output
        secrets = [tmp_path / "hosts-admin.properties", *tmp_path.glob("it's/*/*.*")]
        assert [path.stat().st_mode & 0o777 for path in secrets] == [0o600] * 4
        (properties,) = tmp_path.glob("it's/*/server.properties")
        aside = properties.rename(tmp_path / "aside")
        assert "exists already" in run("init", "other", "--kraft", "--secure", *given).output
        aside.rename(properties)
        assert not list(tmp_path.glob("other*admin*"))
        lengthen_timeouts(tmp_path)
        try:
            result = run("start", "hosts", *remote)
            assert result.exit_code == 0, result.output
            result = CliRunner().invoke(corral, ["topic", "create", "t", "--command-config", "hosts-admin.properties"])
            assert result.output == "t: created\n"
            result = run("verify", "hosts", *remote)
            assert result.exit_code == 0, result.output
            assert "Partitions: 1 equal" in result.output
            assert "Ensemble: equal" in result.output
        finally:
            assert run("stop", "hosts", *remote).exit_code == 0
