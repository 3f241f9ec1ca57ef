"""The replicator as several processes that share nothing but the coordination service."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final
from urllib.error import URLError
from urllib.request import urlopen

from corral.testing import Server
from tests.support.interop.databases import PASSWORD, Database
from tests.support.interop.peers import LOOPBACK, STOP_LIMIT_S, free_port
from tests.support.interop.replicated import difference
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

CORRAL: Final = (sys.executable, "-m", "corral", "replicator")


class Replicator:
    """The commands that people type."""

    def __init__(self, directory: Path, address: str) -> None:
        self.directory = directory
        self._options = ("--zookeeper", address, "--key-file", str(directory / "key"))

    @contextmanager
    def process(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        with (self.directory / "log").open("ab") as log:
            process = subprocess.Popen((*CORRAL, *arguments, *self._options), stdout=log, stderr=log)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGCONT)
            process.terminate()
            process.wait(STOP_LIMIT_S)

    def task(self, *arguments: str) -> str:
        command = (*CORRAL, "task", *arguments, *self._options)
        done = subprocess.run(command, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def status(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.task("status", name, "--json"))
        return found

    def until(self, name: str, condition: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        limit = time.monotonic() + OUTSIDE_LIMIT_S
        while not condition(found := self.status(name)):
            assert time.monotonic() < limit, (found, (self.directory / "log").read_text()[-3000:])
        return found


def metrics(port: int) -> str:
    """What Prometheus reads; nothing before the monitor listens."""
    try:
        with urlopen(f"http://{LOOPBACK}:{port}/metrics", timeout=OUTSIDE_LIMIT_S) as answer:
            return answer.read().decode()
    except URLError:
        return ""


def test_cores_share_tasks_that_people_control(tmp_path: Path) -> None:
    with (
        Server() as service,
        Database("mariadb", tmp_path / "s", 7) as source,
        Database("mariadb", tmp_path / "t", 8) as target,
    ):
        source.run("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY, note TEXT)")
        source.run("INSERT INTO shop.orders VALUES (1, 'first')")
        login = f'host = "{LOOPBACK}"\nuser = "corral"\npassword = "{PASSWORD}"'
        servers = "".join(
            f"[tasks.shop.{side}]\n{login}\nport = {database.port}\n"
            for side, database in (("source", source), ("target", target))
        )
        (tmp_path / "tasks.toml").write_text(f'[tasks.shop]\ninclude = ["shop"]\n{servers}')
        replicator = Replicator(tmp_path, service.address)
        assert replicator.task("create", str(tmp_path / "tasks.toml")) == "shop: created\n"

        with replicator.process("core", "--name", "one") as one:
            replicator.until("shop", lambda task: task["report"]["state"] == "running")
            with replicator.process("core", "--name", "two"):
                replicator.until("shop", lambda task: task["workers"] == ["one", "two"])
                source.run("INSERT INTO shop.orders VALUES (2, 'second')")
                # It stands still for longer than its session lives.
                one.send_signal(signal.SIGSTOP)
                replicator.until(
                    "shop", lambda task: task["workers"] == ["two"] and task["report"]["state"] == "running"
                )
                source.run("INSERT INTO shop.orders VALUES (3, 'third')")
                one.send_signal(signal.SIGCONT)
                replicator.until("shop", lambda task: task["workers"] == ["two", "one"])
                assert "paused" in replicator.task("pause", "shop")
                source.run("INSERT INTO shop.orders VALUES (4, 'fourth')")
                assert "shop" in replicator.task("list")
                replicator.task("start", "shop")
                limit = time.monotonic() + OUTSIDE_LIMIT_S
                while difference(source, target, "shop.orders"):
                    assert time.monotonic() < limit, replicator.status("shop")
                    time.sleep(0.1)
                assert "shop.orders: 4 rows, the same" in replicator.task("verify", "shop")
                stored = replicator.status("shop")
                assert stored["comparison"]["different"] == []
                assert stored["report"]["log_bytes"]
                port = free_port()
                with replicator.process("monitor", "--metrics-port", str(port)):
                    while 'state="running"} 1.0' not in metrics(port):
                        assert time.monotonic() < limit, replicator.status("shop")
                        time.sleep(0.1)
        assert PASSWORD not in json.dumps(stored)
        assert PASSWORD not in (tmp_path / "log").read_text()
