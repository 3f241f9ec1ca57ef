"""Rows that go without a delete: the timeline retracts them, or stops with the cause."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import replace

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, TopicPartition

from corral.cli.timeline.command import timeline
from corral.mysql.schema.selection import Selection
from corral.mysql.settings import TaskSettings, Topics
from corral.testing import Broker
from tests.support.interop.databases import Database
from tests.support.interop.replicated import Task
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with Database("mariadb", tmp_path_factory.mktemp("unlogged") / "s", 7) as source, Broker() as broker:
        yield source, broker


class Flow:
    """A database with orders, a replicator task, and a datasource of the orders."""

    def __init__(self, servers, home, name, **settings):
        self.source, self.broker = servers
        self.home, self.name = home, name
        self.source.run(
            f"CREATE DATABASE {name}_marks",
            f"CREATE TABLE {name}_marks.marks (id INT AUTO_INCREMENT PRIMARY KEY)",
            f"CREATE DATABASE {name}",
            f"USE {name}",
            "CREATE TABLE customers (id INT PRIMARY KEY)",
            "CREATE TABLE orders (id INT PRIMARY KEY, customer INT, amount INT, at DATETIME DEFAULT NOW(), "
            "FOREIGN KEY (customer) REFERENCES customers (id) ON DELETE CASCADE)",
            "INSERT INTO customers VALUES (1), (2)",
        )
        self.task = task = Task(self.source, self.source, name)
        selection = Selection((name, f"{name}_marks"))
        task.settings = TaskSettings(name, task.settings.source, task.settings.target, selection, **settings)
        self.use_prefix(f"crm.{name}")

    def use_prefix(self, prefix):
        self.task.settings = replace(self.task.settings, name=prefix, topics=Topics(self.broker.address, prefix))
        self.topic, self._marks = f"{prefix}.{self.name}.orders", f"{prefix}.{self.name}_marks.marks"
        self._next_mark = 0
        self.broker.create_topic(self._marks, partitions=1)

    def change(self, *statements):
        wait_until(lambda: self.task.status is not None and not self.task.status.tables_left)
        self.source.run(f"USE {self.name}", *statements, f"INSERT INTO {self.name}_marks.marks VALUES ()")
        wait_until(self._has_next_mark)

    def _has_next_mark(self):
        assert self.task.error is None, self.task.error
        settings = {"bootstrap.servers": self.broker.address, "group.id": "marks", "enable.auto.commit": False}
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(self._marks, 0, self._next_mark)])
            message = consumer.poll(2)
        if message is None or message.error():
            return False
        self._next_mark = message.offset() + 1
        return True

    def order(self, number, amount):
        self.change(f"INSERT INTO orders (id, customer, amount) VALUES ({number}, 1, {amount})")

    def total(self, *options, **more):
        """The sum after a run, or why that has failed."""
        given = {"name": "orders", "topic": self.topic, "servers": str(self.broker.address), "format": "changes"}
        file = self.home / "orders.json"
        file.write_text(json.dumps(given | {"time": "at", "measures": {"amount": "sum(amount) as long"}} | more))
        for arguments in (["run", str(file), "--once", *options], ["query", "--csv", "SELECT SUM(amount) FROM orders"]):
            result = CliRunner().invoke(timeline, [*arguments, "--data-dir", str(self.home)], catch_exceptions=False)
            if result.exit_code:
                return result.output
        return result.stdout.splitlines()[-1].strip('"')


@pytest.mark.parametrize(
    ("name", "statement", "cause"),
    [
        ("emptied", "TRUNCATE orders", "truncates = true"),
        ("renamed", "RENAME TABLE orders TO earlier", "truncates = true"),
        ("replaced", "CREATE OR REPLACE TABLE orders (id INT PRIMARY KEY)", "truncates = true"),
        ("dropped", "DROP DATABASE dropped", "the database dropped was dropped"),
    ],
)
def test_by_default_the_task_stops_with_the_cause(servers, tmp_path, name, statement, cause):
    flow = Flow(servers, tmp_path, name)
    with flow.task:
        flow.change("TRUNCATE orders")
        flow.order(1, 10)
        assert flow.total() == "10"
        flow.change(statement)
        assert cause in flow.total()
        assert flow.total(allow_gaps=True) == "10"


@pytest.mark.parametrize("options", [[], ["--iceberg"]])
def test_a_truncation_is_retracted(servers, tmp_path, options):
    flow = Flow(servers, tmp_path, f"told{len(options)}", truncates=True)
    with flow.task:
        flow.order(1, 10)
        flow.order(2, 5)
        assert flow.total(*options, retention="30d") == "15"
        flow.change("TRUNCATE orders")
        assert flow.total(retention="30d") == ""
        flow.order(1, 7)
        assert flow.total(retention="20d") == "7"
        assert "cannot become longer" in flow.total(retention="30d")


def test_the_advice_after_a_cascade_gives_the_sum_of_the_table(servers, tmp_path):
    flow = Flow(servers, tmp_path, "cascaded")
    with flow.task:
        flow.change("INSERT INTO orders (id, customer, amount) VALUES (1, 1, 10), (2, 2, 5)")
        assert flow.total() == "15"
        flow.change("DELETE FROM customers WHERE id = 1")
        assert "a foreign key may have changed cascaded.orders" in flow.total()
    flow.use_prefix("again")
    with flow.task:
        flow.change()
        assert "run `corral timeline delete orders` first" in flow.total()
        CliRunner().invoke(timeline, ["delete", "orders", "--yes", "--data-dir", str(tmp_path)])
        wait_until(lambda: flow.total() == "5")


def test_truncations_and_renames_are_retracted_among_several_partitions(servers, tmp_path):
    flow = Flow(servers, tmp_path, "divided", truncates=True)
    flow.broker.create_topic(flow.topic, partitions=3)
    insert = "INSERT INTO {} (id, amount) SELECT seq, {} FROM seq_1_to_{}".format
    with flow.task:
        flow.change(insert("orders", 1, 20))
        assert flow.total() == "20"
        flow.change("TRUNCATE orders", insert("orders", 100, 9))
        assert flow.total() == "900"
        flow.change("CREATE TABLE other LIKE orders", insert("other", 7, 5))
        flow.change("RENAME TABLE orders TO earlier, other TO orders")
        wait_until(lambda: flow.total() == "35")
        flow.change("ALTER TABLE orders DROP PRIMARY KEY", insert("orders", 1, 1), "TRUNCATE orders")
        assert "among 3 topic partitions" in flow.total()
