"""Changes as records in topics: a consumer builds the same table from them."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

from confluent_kafka import Consumer

from corral.mysql.core.checks import check_task
from corral.mysql.core.selection import Selection
from corral.mysql.core.settings import TaskSettings, Topics
from corral.testing import Broker
from tests.support.interop.databases import Database
from tests.support.interop.peers import LOOPBACK
from tests.support.interop.replicated import LIMIT_S, Task
from tests.support.mysql.columns import definition, inserts

if TYPE_CHECKING:
    from pathlib import Path

    from corral.testing import Broker as RunningBroker


def read(broker: RunningBroker, topic: str, until: str) -> list[tuple[Any, Any]]:
    """All committed records up to the one for a table's last row, whose key has this text."""
    consumer = Consumer(
        {
            "bootstrap.servers": broker.address,
            "group.id": "test",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "isolation.level": "read_committed",
            "topic.metadata.refresh.interval.ms": 500,
        }
    )
    consumer.subscribe([topic])
    found = []
    limit = time.monotonic() + LIMIT_S
    try:
        while not found or until not in found[-1][0]:
            assert time.monotonic() < limit, found
            message = consumer.poll(0.5)
            if message is not None and message.error() is None:
                value = message.value()
                found.append((message.key().decode(), None if value is None else json.loads(value)))
    finally:
        consumer.close()
    return found


def test_a_consumer_builds_the_same_table(tmp_path: Path) -> None:
    with Database("mariadb", tmp_path / "s", 7) as source, Broker() as broker:
        mode = "SET sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone='+00:00'"
        source.run(
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, v VARCHAR(20))",
            "INSERT INTO shop.t VALUES (0, 'before')",
            "USE shop",
            mode,
            definition("copied"),
            *inserts("copied"),
            # Rows that are valid no more are in the log, too, and so are the steps of sequences.
            "CREATE TABLE kept (id INT PRIMARY KEY, v INT, twice INT AS (v * 2)) WITH SYSTEM VERSIONING",
            "INSERT INTO kept (id, v) VALUES (1, 1)",
            "CREATE SEQUENCE numbers",
        )
        task = Task(source, source, "events")
        task.settings = TaskSettings(
            "events",
            task.settings.source,
            task.settings.target,
            Selection(("shop",)),
            topics=Topics(broker.address, "crm"),
        )

        assert check_task(task.settings) == []

        def run_until_written(*statements: str) -> None:
            with task:
                limit = time.monotonic() + LIMIT_S
                while task.status is None or task.status.tables_left:
                    assert task.error is None, task.error
                    assert time.monotonic() < limit
                    time.sleep(0.05)
                source.run("USE shop", *statements)
                read(broker, "crm.shop.t", statements[-1].partition("(")[2].partition(",")[0])

        run_until_written(
            "INSERT INTO t VALUES (1, 'ü'), (2, 'b')",
            "UPDATE t SET v = 'c' WHERE id = 2",
            "UPDATE kept SET v = 2",
            "DELETE FROM kept",
            "SELECT NEXTVAL(numbers)",
            "INSERT INTO kept (id, v) VALUES (2, 4)",
            "INSERT INTO t VALUES (100, '')",
        )
        # What happens while the task is stopped comes with the next run, once.
        source.run("UPDATE shop.t SET id = 3 WHERE id = 1", "DELETE FROM shop.t WHERE id = 2")
        source.run("USE shop", "XA START 'x'", "INSERT INTO t VALUES (50, 'xa')", "XA END 'x'", "XA PREPARE 'x'")
        task.status = None
        run_until_written(mode, definition("every"), *inserts("every"), "INSERT INTO t VALUES (200, '')")
        # A new run knows the rows that the one before has seen.
        source.run("XA COMMIT 'x'")
        run_until_written("INSERT INTO t VALUES (300, '')")
        records = read(broker, "crm.shop.t", "300")
        assert [(key, value and value["op"]) for key, value in records] == [
            ('{"id":0}', "r"),
            ('{"id":1}', "c"),
            ('{"id":2}', "c"),
            ('{"id":2}', "u"),
            ('{"id":100}', "c"),
            ('{"id":1}', "d"),
            ('{"id":1}', None),
            ('{"id":3}', "c"),
            ('{"id":2}', "d"),
            ('{"id":2}', None),
            ('{"id":200}', "c"),
            ('{"id":50}', "c"),
            ('{"id":300}', "c"),
        ]
        table = {key: value and value["after"] for key, value in records}
        rows = [value for value in table.values() if value]
        assert sorted(rows, key=lambda row: row["id"]) == [
            {"id": number, "v": text} for number, text in source.run("SELECT id, v FROM shop.t ORDER BY id")
        ]
        update = records[3][1]
        assert (update["before"]["v"], update["after"]["v"]) == ("b", "c")
        assert update["source"]["table"] == "t"
        assert update["source"]["gtid"].startswith("0-7-")
        kept = [
            (key, value and (value["op"], value["after"] and value["after"]["twice"]))
            for key, value in read(broker, "crm.shop.kept", "2")
        ]
        first = '{"id":1}'
        assert kept == [
            (first, ("r", 2)),
            (first, ("u", 4)),
            (first, ("d", None)),
            (first, None),
            ('{"id":2}', ("c", 8)),
        ]
        every, copied = (read(broker, f"crm.shop.{table}", "3") for table in ("every", "copied"))
        # What is read has the same form as what is in the log.
        assert [record["after"] for _, record in every] == [record["after"] for _, record in copied]
        every = every[0][1]["after"]
        assert every["c10"] == 0.10000000149011612
        assert every["c12"] == "-1234567.891"
        assert every["c45"] == "é"
        assert every["c46"] == "x,z"
        assert broker.address.startswith(LOOPBACK)
