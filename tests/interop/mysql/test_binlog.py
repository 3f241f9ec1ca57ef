"""The logs of running servers, read as a replica."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pymysql
import pytest

from corral.mysql.binlog.events import Heartbeat, Rows
from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.stream import Stream
from corral.mysql.servers import Address
from tests.support.interop.databases import PASSWORD, Database
from tests.support.interop.peers import LOOPBACK
from tests.support.mysql.columns import definition, inserts, rows
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from corral.mysql.binlog.events import Event


@pytest.fixture(scope="module", params=["mariadb", "mysql-8.0"])
def source(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    directory: Path = tmp_path_factory.mktemp("source") / "data"
    with Database(request.param, directory, 7) as database:
        database.run("CREATE DATABASE shop")
        yield database


def now(source: Database) -> Position:
    ((gtids,),) = source.run(f"SELECT @@{'gtid_binlog_pos' if source.is_mariadb else 'GLOBAL.gtid_executed'}")
    return Position("", 4, gtids)


def read(source: Database, start: Position) -> list[Event]:
    """All events up to the present end of the log. A heartbeat tells that the source has sent everything."""
    found: list[Event] = []
    ((file, offset, *_),) = source.run("SHOW MASTER STATUS")
    with Stream(Address(LOOPBACK, source.port, "corral", PASSWORD), start, 4711) as stream:
        for event in stream:
            if isinstance(event, Heartbeat) and (event.file, event.position) >= (file, offset):
                return found
            found.append(event)
    return found


def test_the_stream_begins_after_a_position(source: Database) -> None:
    mode = "SET sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone='+00:00'"
    source.run("USE shop", definition("every"))
    start = now(source)
    source.run(mode, "USE shop", *inserts("every"))
    found = read(source, start)
    assert [row for event in found if isinstance(event, Rows) for row in event.rows] == rows()


def test_rows_may_be_larger_than_a_packet(source: Database) -> None:
    source.run("CREATE TABLE shop.large (id INT PRIMARY KEY, data LONGBLOB)")
    start = now(source)
    source.run("INSERT INTO shop.large VALUES (1, REPEAT('x', 17 * 1024 * 1024)), (2, 'y')")
    found = [row for event in read(source, start) if isinstance(event, Rows) for row in event.rows]
    assert [(number, len(data)) for number, data in found] == [(1, 17 * 1024 * 1024), (2, 1)]


def test_a_purged_log_is_an_error_of_the_source(source: Database) -> None:
    start = now(source)
    source.run("CREATE DATABASE old", "FLUSH BINARY LOGS", "DROP DATABASE old", "FLUSH BINARY LOGS")
    ((last, *_), *_) = reversed(source.run("SHOW BINARY LOGS"))
    # MariaDB keeps a log until its transactions are flushed, and says nothing of that.
    wait_until(lambda: len(source.run(f"PURGE BINARY LOGS TO '{last}'", "SHOW BINARY LOGS")) == 1)
    with pytest.raises(pymysql.OperationalError, match=r"GTID state|purged"):
        read(source, start)
