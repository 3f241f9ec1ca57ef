"""A MariaDB table under random changes flows through the replicator and a topic, and the timeline has its sums."""

from __future__ import annotations

import json
import random
import subprocess
import sys
from decimal import Decimal

from click.testing import CliRunner

from corral.cli.timeline.command import timeline
from corral.mysql.schema.selection import Selection
from corral.mysql.settings import TaskSettings, Topics
from corral.testing import Broker
from corral.timeline.catalog import Catalog
from tests.support.interop.databases import Database
from tests.support.interop.replicated import Task
from tests.support.waiting import wait_until

SPECIFICATION = """
name = "orders"
topic = "crm.shop.orders"
servers = "{servers}"
format = "changes"
time = {{ field = "day", format = "days" }}
step = "1d"
dimensions = ["region"]
measures = {{ orders = "count", amount = "sum(amount)" }}
"""
QUERY = (
    "SELECT TIME_FORMAT(__time, 'yyyy-MM-dd') AS d, region, SUM(orders) AS n, SUM(amount) AS total "
    "FROM orders GROUP BY 1, 2 HAVING SUM(orders) <> 0 OR ABS(SUM(amount)) > 0.001"
)


def test_the_timeline_has_the_sums_of_the_table(tmp_path):
    chance = random.Random(27)
    home, specification = tmp_path / "data", tmp_path / "orders.toml"

    def values():
        return f"'2024-03-1{chance.randrange(3)}', '{chance.choice('abc')}', {chance.randrange(10**6) / 100}"

    def change(count):
        statements = []
        for _ in range(count):
            number = chance.randrange(300)
            choices = [
                f"REPLACE INTO orders VALUES ({number}, {values()})",
                f"UPDATE orders SET amount = amount + 0.1, region = '{chance.choice('abc')}' WHERE id % 50 = {number}",
                f"UPDATE IGNORE orders SET id = {chance.randrange(300)}, day = '2024-03-14' WHERE id = {number}",
                f"DELETE FROM orders WHERE id = {number}",
            ]
            statements.append(chance.choice(choices))
        source.run("USE shop", *statements)

    def has_the_sums():
        assert task.error is None, task.error
        assert process.poll() is None
        result = CliRunner().invoke(timeline, ["query", "--json", "--data-dir", str(home), QUERY])
        rows = map(json.loads, result.stdout.splitlines())
        table = source.run("SELECT day, region, COUNT(*), SUM(amount) FROM shop.orders GROUP BY 1, 2")
        return {(row["d"], row["region"], row["n"], Decimal(f"{row['total']:.6f}")) for row in rows} == {
            (str(day), region, count, total) for day, region, count, total in table
        }

    with Database("mariadb", tmp_path / "source", 7) as source, Broker() as broker:
        source.run(
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE orders (id INT PRIMARY KEY, day DATE, region CHAR(1), amount DECIMAL(12, 2))",
            f"INSERT INTO orders VALUES {', '.join(f'({number}, {values()})' for number in range(200))}",
        )
        specification.write_text(SPECIFICATION.format(servers=broker.address))
        command = [
            sys.executable,
            "-m",
            "corral",
            "timeline",
            "run",
            specification,
            "--data-dir",
            home,
            "--every",
            "0.1",
        ]
        task = Task(source, source, "events")
        topics = Topics(broker.address, "crm")
        task.settings = TaskSettings(
            "events", task.settings.source, task.settings.target, Selection(("shop",)), topics=topics
        )
        for _ in range(2):
            task.status = None
            with task:
                # In the first round these changes overlap the first copy.
                change(100)
                wait_until(lambda: task.error or (task.status is not None and not task.status.tables_left))
                with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
                    try:
                        change(100)
                        wait_until(has_the_sums)
                        change(50)
                    finally:
                        process.kill()
            change(50)
    counters = Catalog(home).manifest("orders").counters
    assert (counters["unparseable"], counters["processedWithError"]) == (0, 0)
