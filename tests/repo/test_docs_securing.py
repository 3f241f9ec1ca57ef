"""The securing guide from open to closed, as a new user takes it: files and commands are those of the page.

Then eve, who has a valid certificate and no ACL, tries every port on which the processes listen.
"""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.paths import REPOSITORY
from tests.support.quorum.ensembles import free_ports
from tests.support.zookeeper import stranger

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

DOCS: Final = REPOSITORY / "docs" / "operations"
PAGE: Final = (DOCS / "securing.md").read_text(encoding="utf-8")
PATIENCE_S: Final = 90.0
PORTS: Final = ("2181", "2281", "9092", "9093", "9094", "8080", "8081", "8090")
SERVICES: Final = {"zoo.cfg": "server", "server.properties": "broker"}
AS_ADMIN: Final = "-b localhost:9093 --command-config certs/admin-kafka.properties"


def change(file: Path, text: str) -> None:
    """Add lines to a file. A line replaces the one with the same key."""
    head, *lines = text.replace("\\\n", "").splitlines()
    removed = head.partition(" without ")[2].split()
    removed += [line.partition("=")[0] for line in lines]
    kept = file.read_text().splitlines() if file.exists() else []
    file.write_text("\n".join([*(line for line in kept if line.partition("=")[0] not in removed), *lines, ""]))


class Reader:
    """Follows the page in a directory, with free ports for those of the page."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        *of_page, self.other_client_port = free_ports(len(PORTS) + 5)
        self.ports = dict(zip(PORTS, of_page, strict=False))
        self.member_ports = of_page[len(PORTS) :]
        path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
        self.environment = {**os.environ, "PATH": path}
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def localize(self, text: str) -> str:
        return re.sub("|".join(PORTS), lambda port: str(self.ports[port[0]]), text)

    def stop(self, name: str) -> None:
        if process := self.running.get(name):
            process.terminate()
            process.wait(PATIENCE_S)
            del self.running[name]

    def restart(self, name: str) -> None:
        self.stop(name)
        command = ["corral", SERVICES.get(name, "server"), name]
        with (self.directory / "log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                command, cwd=self.directory, env=self.environment, stdout=log, stderr=log
            )

    def prove(self, command: str, *expected: str) -> str:
        """Run a command until it prints what the page says: a program needs a moment after its restart."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            done = subprocess.run(
                ["bash", "-c", self.localize(command)],
                cwd=self.directory,
                env=self.environment,
                input="ada-secret\n" * 2,
                start_new_session=True,
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
                check=False,
            )
            said = done.stdout + done.stderr
            if all(self.localize(line) in said for line in expected) and (expected or not done.returncode):
                return said
            assert time.monotonic() < deadline, f"{command}: {said}\n{self.log[-3000:]}"
            time.sleep(0.2)

    def take(self, step: str) -> None:
        changed = []
        for kind, text in re.findall(r"^```(properties|console)\n(.*?)^```", step, re.DOTALL | re.MULTILINE):
            if kind == "properties":
                name = text.split()[1]
                change(self.directory / name, self.localize(text))
                changed += [name] if name in SERVICES else []
                continue
            while changed:
                self.restart(changed.pop(0))
            for command, said in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.MULTILINE):
                self.prove(command, *said.splitlines())
        for name in changed:
            self.restart(name)

    def become_an_ensemble(self) -> None:
        """Add a second member, with the settings that the section about ensembles ends with."""
        section = (DOCS / "securing-ensemble.md").read_text(encoding="utf-8")
        first, logins = re.findall(r"```(?:properties)?\n(.*?)```\n", section, re.DOTALL)[:2]
        (self.directory / "jaas.conf").write_text(logins)
        lines = [
            *textwrap.dedent(first).split(),
            *re.findall(r"`([\w.]+=true)`", section),
            "initLimit=30",
            "syncLimit=30",
        ]
        lines.remove("portUnification=true")
        lines += "server.1=localhost:{}:{} server.2=localhost:{}:{}".format(*self.member_ports).split()
        self.stop("zoo.cfg")
        own, other = self.directory / "zoo.cfg", self.directory / "other.cfg"
        change(own, "\n".join(["#", *lines]))
        other.write_text(re.sub(r"(?m)^admin\..*\n", "", own.read_text()))
        change(other, f"#\ndataDir=other\nsecureClientPort={self.other_client_port}")
        for number, name in enumerate(("zookeeper", "other"), 1):
            (self.directory / name).mkdir(exist_ok=True)
            (self.directory / name / "myid").write_text(str(number))
        self.restart("zoo.cfg")
        self.restart("other.cfg")


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    reader = Reader(tmp_path)
    yield reader
    for process in reader.running.values():
        process.kill()
        process.wait()


def test_the_guide_shuts_out_a_user_without_acls(reader: Reader) -> None:
    warning = "znodes are open to every client of ZooKeeper"
    for step in re.split(r"^## ", PAGE[: PAGE.index("## What a client without ACLs")], flags=re.MULTILINE):
        if step.startswith("11."):
            assert warning in reader.log
            reader.prove("corral doctor server.properties", "WARNING: znodes of the brokers are open")
        if step.startswith("12."):
            reader.stop("server.properties")
            warnings = reader.log.count(warning)
        reader.take(step)

    # The ACLs must outlive a restart, reach a new member, and be on new znodes.
    reader.stop("server.properties")
    reader.become_an_ensemble()
    as_super_user = "corral shell -client-configuration certs/admin-zookeeper.properties --server localhost:"
    reader.prove(f"{as_super_user}{reader.other_client_port} ls /brokers/topics", "orders")
    reader.restart("server.properties")
    reader.prove(f"echo {stranger.SECRET} | corral topic produce orders {AS_ADMIN}")
    reader.prove(f"corral topic create new-topic {AS_ADMIN}")
    reader.prove(f"{as_super_user}2281 setquota -n 100 /hers")
    assert reader.log.count(warning) == warnings

    eve = stranger.Stranger(reader.directory / "certs", reader.ports["2281"], reader.ports["9093"])
    probes = {
        reader.ports["2281"]: eve.try_zookeeper,
        reader.other_client_port: eve.try_zookeeper,
        reader.ports["9093"]: eve.try_broker,
        reader.ports["9094"]: eve.try_broker_without_login,
        reader.ports["8080"]: eve.try_zookeeper_admin_port,
        reader.ports["8081"]: eve.try_broker_admin_port,
        reader.ports["8090"]: eve.try_console,
        **dict.fromkeys(reader.member_ports[::2], eve.try_quorum_port),
        **dict.fromkeys(reader.member_ports[1::2], eve.try_election_port),
    }

    async def try_all_ports() -> None:
        # Only the leader needs its quorum port.
        expected = probes.keys() - set(reader.member_ports[::2])
        async with asyncio.timeout(PATIENCE_S):
            while not expected < (ports := stranger.listening_ports(each.pid for each in reader.running.values())):
                await asyncio.sleep(0.1)
        assert ports <= probes.keys(), "a process listens on a port that this test does not know"
        before = await eve.state()
        for port in sorted(ports):
            await probes[port](port)
        assert await eve.state() == before
        # Transports close their sockets in later iterations of the loop.
        await asyncio.sleep(0.1)

    asyncio.run(try_all_ports())
    assert "Traceback" not in reader.log
