"""``corral ensemble`` over ssh: all hosts of a file are this machine, behind an ssh server of the test's own."""

from __future__ import annotations

import asyncio
import getpass
import json
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner, Result

import corral
from corral.cli.main import corral as command
from tests.support.cli.timeouts import lengthen_timeouts
from tests.support.interop.peers import LOOPBACK, free_base_port
from tests.support.interop.ssh_server import REMOTE_COMMAND, SshServer, loopback_addresses

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def ssh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshServer]:
    with SshServer(tmp_path_factory.mktemp("ssh")) as server:
        yield server


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(command, ["ensemble", *map(str, arguments)])


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """Of three configurations; servers that still run at the end are stopped."""
    directory = tmp_path / "it's three"
    assert run("init", directory, "--servers", "3", "--base-port", free_base_port()).exit_code == 0
    lengthen_timeouts(directory)
    yield directory
    assert run("stop", directory).exit_code == 0


class Hosts:
    """A file of hosts, and the commands for it."""

    def __init__(self, path: Path, text: str, ssh: SshServer) -> None:
        path.write_text(text)
        self._path = path
        self._ssh = ssh

    def run(self, verb: str, *options: str, remote_command: str = REMOTE_COMMAND) -> Result:
        return run(verb, self._path, "--ssh-command", self._ssh.client, "--remote-command", remote_command, *options)

    def modes(self) -> dict[str, str | None]:
        """What the servers are, by their names."""
        return {told["server"]: told["mode"] for told in json.loads(self.run("status", "--json").stdout)}


def started(directory: Path) -> list[int]:
    """The processes of the servers that run."""
    return [int(path.read_text()) for path in directory.glob("*/data/zookeeper_server.pid")]


def connect_string(directory: Path) -> str:
    lines = [line for path in directory.glob("*/zoo.cfg") for line in path.read_text().splitlines()]
    return ",".join(f"{LOOPBACK}:{line.partition('=')[2]}" for line in lines if line.startswith("clientPort="))


def test_servers_are_started_restarted_and_stopped(ssh: SshServer, directory: Path, tmp_path: Path) -> None:
    third = f"{getpass.getuser()}@[{loopback_addresses()[-1]}]:{ssh.port}"
    text = f"""
        # Three servers.

        terminal           {directory}/1/zoo.cfg
        localhost:{ssh.port}  {directory}/2/zoo.cfg   # as if it were another one
        {third}  {directory}/3/zoo.cfg
    """
    hosts = Hosts(tmp_path / "hosts", text, ssh)
    names = ["terminal", f"localhost:{ssh.port}", third]

    async def write_through_a_restart() -> None:
        async with corral.connect(connect_string(directory), session_timeout=30, backoff_max=0.2) as zk:
            await zk.create("/kept", b"before", ephemeral=True)
            result = await asyncio.to_thread(hosts.run, "restart")
            assert result.exit_code == 0, result.output
            restarted.extend(line.rpartition(": ")[0] for line in result.output.splitlines() if "Stopping" in line)
            await zk.persist(lambda: zk.set("/kept", b"after"))

    result = hosts.run("start")
    assert result.exit_code == 0, result.output
    first = started(directory)
    assert len(first) == 3
    modes = hosts.modes()
    assert sorted(map(str, modes.values())) == ["follower", "follower", "leader"]
    assert list(modes) == names

    restarted: list[str] = []
    asyncio.run(write_through_a_restart())
    assert sorted(restarted) == sorted(names)
    assert modes[restarted[-1]] == "leader"
    assert not set(started(directory)) & set(first)

    result = hosts.run("stop")
    assert result.exit_code == 0, result.output
    assert started(directory) == []
    assert hosts.modes() == dict.fromkeys(names)


def test_two_serve_while_the_third_cannot_be_reached(ssh: SshServer, directory: Path, tmp_path: Path) -> None:
    text = "".join(f"{host} {directory}/{sid}/zoo.cfg\n" for sid, host in enumerate(("here", "here", "closed"), 1))
    hosts = Hosts(tmp_path / "hosts", text, ssh)
    names = [f"here {directory}/1/zoo.cfg", f"here {directory}/2/zoo.cfg", "closed"]
    result = hosts.run("start")
    assert result.exit_code == 1
    assert result.stderr == "start failed for 1 of 3: closed\n"
    assert "closed: ssh: connect to host 127.0.0.1 port 1: Connection refused" in result.stdout
    processes = started(directory)
    assert len(processes) == 2

    async def write() -> None:
        async with corral.connect(connect_string(directory)) as zk:
            await zk.create("/here", b"")

    asyncio.run(write())
    result = hosts.run("restart")
    assert result.exit_code == 1
    assert result.stderr.startswith("closed does not serve again")
    assert started(directory) == processes
    result = hosts.run("stop")
    assert (result.exit_code, result.stderr) == (1, "stop failed for 1 of 3: closed\n")
    assert [line.partition(" ... ")[2] for line in result.stdout.splitlines()[:2]] == ["STOPPED", "STOPPED"]
    assert sorted(name for name in names if f"{name}: Stopping" in result.stdout) == names[:2]


def test_who_cannot_be_reached_is_told_why(ssh: SshServer, directory: Path, tmp_path: Path) -> None:
    ways = {
        "localhost": [],
        "unknown": [
            "Host key verification failed.",
            "connect to this host with ssh once, and check its key",
        ],
        "forbidden": [f"{getpass.getuser()}@{LOOPBACK}: Permission denied (publickey)."],
        "closed": [f"ssh: connect to host {LOOPBACK} port 1: Connection refused"],
    }
    hosts = Hosts(tmp_path / "hosts", "".join(f"{host} {directory}/1/zoo.cfg\n" for host in ways), ssh)
    result = hosts.run("status")
    assert result.exit_code == 1
    told = result.stdout.splitlines()
    assert [line.split()[:2] for line in told[1:5]] == [
        ["localhost", "not"],
        ["unknown", "unknown"],
        ["forbidden", "unknown"],
        ["closed", "unknown"],
    ]
    assert told[5:] == [f"{host}: {line}" for host, lines in ways.items() for line in lines]

    hosts = Hosts(tmp_path / "one", f"localhost {directory}/none.cfg", ssh)
    assert f"localhost: Error: cannot read {directory}/none.cfg: No such file or directory" in hosts.run("start").stdout
    told = hosts.run("start", remote_command="corral-elsewhere").stdout.splitlines()
    assert "corral-elsewhere: not found" in told[0]
    assert told[1:] == ["localhost: corral was not found on this host; name its path with --remote-command"]
