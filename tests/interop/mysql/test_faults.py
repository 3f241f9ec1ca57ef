"""Random changes are copied while the replicator is killed again and again.

``tests/mysql/test_crashes.py`` kills the pipeline at each step, for each kind of binlog. This adds the real sink.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import pytest

from tests.support.interop.databases import PASSWORD, Database
from tests.support.interop.peers import LOOPBACK, STOP_LIMIT_S
from tests.support.interop.replicated import Task, difference
from tests.support.mysql.load import Load
from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

KILLS: Final = 8


@contextmanager
def copying(source: Database, target: Database, name: str, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A process that copies the database with the name of the task, and is killed at the end."""
    login = {"host": LOOPBACK, "user": "corral", "password": PASSWORD}
    settings: dict[str, Any] = {
        "source": login | {"port": source.port},
        "target": login | {"port": target.port},
        "include": [name],
    }
    command = [sys.executable, "-m", "tests.support.interop.replication_process", json.dumps([name, settings])]
    with log.open("ab") as output:
        process = subprocess.Popen(command, cwd=REPOSITORY, stderr=output)
    try:
        yield process
        assert process.poll() is None, log.read_text()[-3000:]
    finally:
        process.kill()
        process.wait(STOP_LIMIT_S)


@pytest.mark.parametrize(
    ("kinds", "seed"),
    [
        (("mariadb", "mariadb"), 1),
        (("mysql-8.0", "mysql-8.0"), 2),
        (("mysql-5.7", "mariadb"), 3),
    ],
)
def test_kills_lose_and_repeat_nothing(kinds: tuple[str, str], seed: int, tmp_path: Path) -> None:
    chance = random.Random(seed)
    log = tmp_path / "log"
    # As this version is by default. test_copy.py has it with GTIDs.
    options = ["--gtid-mode=OFF"] if kinds[0] == "mysql-5.7" else []
    with Database(kinds[0], tmp_path / "s", 7, options) as source, Database(kinds[1], tmp_path / "t", 8) as target:
        connection = source.connect()
        load = Load(connection, "shop", seed)
        for _ in range(30):
            load.transaction()
        for _ in range(KILLS):
            # Killed at any moment: while it starts, copies a table for the first time, or changes a schema.
            with copying(source, target, "shop", log):
                end = time.monotonic() + chance.uniform(0.6, 2.5)
                while time.monotonic() < end:
                    load.transaction()
                    if chance.random() < 0.1:
                        load.schema_change()
            load.schema_change()
            load.transaction()
        connection.close()
        with Task(source, target, "shop", include=("shop",)) as task:
            task.catch_up()
        assert difference(source, target, *load.tables) == []
        assert sorted(target.run("SHOW TABLES FROM shop")) == sorted(source.run("SHOW TABLES FROM shop"))
