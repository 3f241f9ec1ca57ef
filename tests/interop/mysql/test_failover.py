"""What becomes of a task when its source is replaced, or has deleted its log."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from corral.mysql.errors import PurgedError, ReplicationError
from corral.mysql.source.start_position import read_position
from tests.support.interop.databases import PASSWORD, Database
from tests.support.interop.peers import LOOPBACK
from tests.support.interop.replicated import LIMIT_S, Task, address, difference

if TYPE_CHECKING:
    from pathlib import Path


def follow(replica: Database, source: Database) -> None:
    """Let a server follow another one by its own means."""
    login = f"MASTER_HOST='{LOOPBACK}', MASTER_PORT={source.port}, MASTER_USER='corral', MASTER_PASSWORD='{PASSWORD}'"
    way = "MASTER_USE_GTID=slave_pos" if replica.is_mariadb else "MASTER_AUTO_POSITION=1, GET_MASTER_PUBLIC_KEY=1"
    replica.run(f"CHANGE MASTER TO {login}, {way}", "START SLAVE")


@pytest.mark.parametrize("kind", ["mariadb", "mysql-8.0"])
def test_the_source_is_replaced_by_its_replica(kind: str, tmp_path: Path) -> None:
    with (
        Database(kind, tmp_path / "old", 7) as old,
        Database(kind, tmp_path / "new", 9) as new,
        Database(kind, tmp_path / "target", 8) as target,
    ):
        follow(new, old)
        # A log that is younger than a second cannot be told from one that was reset.
        old.run("SET timestamp = UNIX_TIMESTAMP() - 1", "CREATE DATABASE shop")
        old.run("CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)")
        task = Task(old, target, "shop", include=("shop",))
        with task:
            task.catch_up()
            old.run("INSERT INTO shop.t VALUES (2)")
            task.catch_up()
        limit = time.monotonic() + LIMIT_S
        while new.run("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'shop'") != ((1,),) or (
            new.run("SELECT COUNT(*) FROM shop.t") != ((2,),)
        ):
            assert time.monotonic() < limit, new.run("SHOW SLAVE STATUS")
            time.sleep(0.1)
        old.kill()
        new.run("STOP SLAVE", "INSERT INTO shop.t VALUES (3)", "ALTER TABLE shop.t ADD v INT")
        task.source = new
        task.settings = replace(task.settings, source=address(new))
        with task:
            task.catch_up()
        assert difference(new, target, "shop.t") == []

        # The old one comes back without what has happened since.
        old.start()
        task.source = old
        task.settings = replace(task.settings, source=address(old))
        with task, pytest.raises(ReplicationError, match=r"lacks transactions|not in the master's binlog"):
            task.fail()

        new.run("INSERT INTO shop.t VALUES (4, 4)", "FLUSH BINARY LOGS", "INSERT INTO shop.t VALUES (5, 5)")
        ((last, *_), *_) = reversed(new.run("SHOW BINARY LOGS"))
        # A file stays as long as the server believes that somebody reads it.
        limit = time.monotonic() + LIMIT_S
        while len(new.run(f"PURGE BINARY LOGS TO '{last}'", "SHOW BINARY LOGS")) > 1:
            assert time.monotonic() < limit
            time.sleep(0.2)
        task.source = new
        task.settings = replace(task.settings, source=address(new))
        with task, pytest.raises(PurgedError, match="has deleted"):
            task.fail()

        # What the manual says: continue from now on, and copy the tables again.
        target.run("DROP TABLE shop.t")
        ((gtids,),) = new.run(f"SELECT @@{'gtid_binlog_pos' if new.is_mariadb else 'GLOBAL.gtid_executed'}")
        with task.starting_at(read_position(gtids)):
            while not target.run("SHOW TABLES FROM shop"):
                assert time.monotonic() < limit, task.error
                time.sleep(0.1)
            new.run("INSERT INTO shop.t VALUES (6, 6)")
            task.catch_up()
        assert difference(new, target, "shop.t") == []
