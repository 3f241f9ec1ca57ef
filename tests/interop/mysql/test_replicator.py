"""``corral replicator run``, as the manual shows it, and what it survives."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pymysql

from tests.support.interop.databases import PASSWORD, Database
from tests.support.interop.peers import LOOPBACK, STOP_LIMIT_S
from tests.support.interop.replicated import LIMIT_S
from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def documented_file(source: Database, target: Database) -> str:
    """The first example of the manual, with the hosts and passwords of these databases."""
    manual = (REPOSITORY / "docs" / "replicator" / "replicator.md").read_text()
    example = re.search(r"```toml\n(.*?)```", manual, re.DOTALL)
    assert example is not None
    text = example[1]
    assert len(text.splitlines()) == 10
    text = text.replace('"secret"', f'"{PASSWORD}"').replace('"copier"', '"corral"')
    for host, database in (("db1.example.com", source), ("db2.example.com", target)):
        assert f'host = "{host}"' in text
        text = text.replace(f'"{host}"', f'"{LOOPBACK}"\nport = {database.port}')
    return text


@contextmanager
def replicator(directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", "corral", "replicator", "run", "tasks.toml", "--zookeeper-port", "0"]
    with (directory / "log").open("ab") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait(STOP_LIMIT_S)


def wait_for(target: Database, statement: str, wanted: Any, log: Path) -> None:
    limit = time.monotonic() + LIMIT_S
    found: Any = None
    while found != wanted:
        assert time.monotonic() < limit, f"{found}: {log.read_text()[-3000:]}"
        time.sleep(0.1)
        try:
            found = target.run(statement)
        except pymysql.MySQLError as error:
            found = error


def test_the_manual_and_restarts_of_everything(tmp_path: Path) -> None:
    with Database("mariadb", tmp_path / "s", 7) as source, Database("mariadb", tmp_path / "t", 8) as target:
        source.run("CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)")
        (tmp_path / "tasks.toml").write_text(documented_file(source, target))
        log = tmp_path / "log"

        def write_and_wait(number: int) -> None:
            source.run(f"INSERT INTO shop.t VALUES ({number})")
            wait_for(target, "SELECT COUNT(*), MAX(id) FROM shop.t", ((number, number),), log)

        with replicator(tmp_path):
            write_and_wait(2)
            target.kill()
            source.run("INSERT INTO shop.t VALUES (3)")
            target.start()
            write_and_wait(4)
            source.kill()
            source.start()
            write_and_wait(5)
        # It was killed. The next one takes over when the session of the first has ended.
        source.run("INSERT INTO shop.t VALUES (6)")
        with replicator(tmp_path) as process:
            write_and_wait(7)
            process.send_signal(signal.SIGTERM)
            assert process.wait(STOP_LIMIT_S) == 0
        mistaken = re.sub(r"(?m)^include", 'hide = ["shop.t.mial"]\ninclude', documented_file(source, target))
        (tmp_path / "tasks.toml").write_text(mistaken.replace(PASSWORD, "********"))
        with replicator(tmp_path) as process:
            assert process.wait(LIMIT_S) == 1
        assert "keeps its settings: hide: shop.t.mial matches no column" in log.read_text()
        (tmp_path / "corral-data" / "replicator" / "key").unlink()
        (tmp_path / "tasks.toml").write_text(mistaken)
        with replicator(tmp_path) as process:
            assert process.wait(LIMIT_S) == 1
        assert "its workers need this key file" in log.read_text()
        assert PASSWORD not in log.read_text()
