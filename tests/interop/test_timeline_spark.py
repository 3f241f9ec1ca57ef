"""Queries on Apache Spark with two executors, over Iceberg tables in SeaweedFS. DuckDB is the reference."""

from __future__ import annotations

import json
import random
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from decimal import Decimal

import pytest
from click.testing import CliRunner

from corral.cli.timeline.command import timeline
from corral.testing import Broker
from corral.timeline.catalog import Catalog
from corral.timeline.database import Database, QueryCancelledError, QueryError, QueryTimeoutError
from corral.timeline.http.server import TimelineServer
from corral.timeline.iceberg.link import Link, read_link
from corral.timeline.iceberg.table import IcebergTable
from corral.timeline.native_queries import queries as native
from corral.timeline.spark.opening import open_database
from corral.timeline.sql.errors import UnsupportedError
from corral.timeline.sql.statement import prepare, run
from tests.support.interop import databases
from tests.support.interop.object_store import empty_bucket
from tests.support.interop.peers import LOOPBACK, REPOSITORY
from tests.support.interop.spark import spark_cluster
from tests.support.spark_queries import NATIVE_QUERIES, QUERIES, make_table
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.interop, pytest.mark.timeout(900)]

WAREHOUSE = "s3://lake/tables"


@pytest.fixture(scope="module")
def spark(tmp_path_factory):
    folder = tmp_path_factory.mktemp("spark")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        with empty_bucket("lake", folder, patch), spark_cluster(folder / "spark") as cluster:
            wait_until(lambda: len(cluster.status("executors")) == 3, "two executors join the driver", 600)
            yield cluster


@pytest.fixture(scope="module")
def home(spark, tmp_path_factory):
    folder = tmp_path_factory.mktemp("data")
    make_table(folder, Link(warehouse=WAREHOUSE))
    # Spark reads by name, and another engine may have renamed a field.
    with IcebergTable(folder / "t", read_link(folder / "t")).load().table.update_schema() as update:
        update.rename_column("numeral", "renamed")
    return folder


@pytest.fixture(scope="module")
def on_duckdb(home):
    with Database(home) as database:
        yield database


@pytest.fixture(scope="module")
def on_spark(home, spark):
    with open_database(home, spark.address) as database:
        yield database


def result_of(database, sql, **context):
    with run(database, prepare(database, sql, now_ms=0, context=context)) as result:
        # As text, 1 differs from 1.0 and NaN equals NaN. The order of a sum changes its last digits.
        rows = [[repr(float(f"{cell:.12g}") if isinstance(cell, float) else cell) for cell in row] for row in result]
        return result.columns, result.types, rows


@pytest.mark.parametrize("name", QUERIES)
def test_sql_has_the_result_of_duckdb(on_duckdb, on_spark, name):
    expected = result_of(on_duckdb, QUERIES[name])
    assert expected[2]
    assert result_of(on_spark, QUERIES[name]) == expected


@pytest.mark.parametrize("name", NATIVE_QUERIES)
def test_a_native_query_has_the_result_of_duckdb(on_duckdb, on_spark, name):
    expected, actual = (json.loads("".join(native.run(each, NATIVE_QUERIES[name]))) for each in (on_duckdb, on_spark))
    assert expected
    assert actual == expected


@pytest.mark.parametrize(
    "sql", ["SELECT big + 2 FROM t", "SELECT SUM(big) FROM t WHERE big > 0", "SELECT CAST(odd AS BIGINT) FROM t"]
)
def test_an_overflow_fails_on_both_engines(on_duckdb, on_spark, sql):
    for database in (on_duckdb, on_spark):
        with pytest.raises((QueryError, UnsupportedError), match=r"(?i)overflow|out of range|beyond the range"):
            result_of(database, sql)


def test_a_value_that_the_engines_read_differently_is_refused(on_spark):
    with pytest.raises(UnsupportedError, match=r"^a string with a number in an unusual notation is not supported"):
        result_of(on_spark, "SELECT CAST(id || '_000' AS DOUBLE) FROM t")


def test_cancelling_and_time_limits_stop_the_job(on_spark, spark):
    def has_job():
        return bool(spark.status("jobs?status=running"))

    sql = "SELECT SUM(n) FROM t"
    wait_until(lambda: not has_job())
    with ThreadPoolExecutor(1) as thread, spark.paused_executors():
        running = thread.submit(result_of, on_spark, sql, sqlQueryId="slow")
        wait_until(has_job)
        assert on_spark.cancel("slow")
        with pytest.raises(QueryCancelledError):
            running.result()
        wait_until(lambda: not has_job(), "Spark stops the cancelled job")
        with pytest.raises(QueryTimeoutError, match="longer than 2 s"):
            result_of(on_spark, sql, timeout=2000)
        wait_until(lambda: not has_job(), "Spark stops the job after its time limit")


def test_the_server_runs_queries_on_both_executors(home, spark):
    def completed_tasks():
        return {each["id"]: each["completedTasks"] for each in spark.status("executors") if each["id"] != "driver"}

    def both_have_worked():
        body = json.dumps({"query": "SELECT COUNT(*) AS n FROM (SELECT id, SUM(d) FROM t GROUP BY 1)"}).encode()
        request = urllib.request.Request(f"{server.url}/druid/v2/sql", body, {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=300) as response:
            assert json.load(response) == [{"n": 44}]
        return sum(count > before.get(name, 0) for name, count in completed_tasks().items()) == 2

    before = completed_tasks()
    with TimelineServer(home, port=0, spark=spark.address) as server:
        wait_until(both_have_worked, limit_s=300)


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
SUMS = (
    "SELECT TIME_FORMAT(__time, 'yyyy-MM-dd') AS d, region, SUM(orders) AS n, SUM(amount) AS total "
    "FROM orders GROUP BY 1, 2 HAVING SUM(orders) <> 0 OR ABS(SUM(amount)) > 0.001"
)


@contextmanager
def killed_at_exit(*arguments):
    with subprocess.Popen([sys.executable, "-m", *arguments], cwd=REPOSITORY, stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None
        finally:
            process.kill()


def test_mariadb_duckdb_and_spark_have_the_same_sums_after_kills(tmp_path, spark):
    chance = random.Random(27)
    data, specification = tmp_path / "data", tmp_path / "orders.toml"

    def values():
        return f"'2024-03-1{chance.randrange(3)}', '{chance.choice('abc')}', {chance.randrange(10**6) / 100}"

    def change():
        statements = []
        for _ in range(100):
            number = chance.randrange(300)
            choices = [
                f"REPLACE INTO orders VALUES ({number}, {values()})",
                f"UPDATE orders SET amount = amount + 0.1, region = '{chance.choice('abc')}' WHERE id % 50 = {number}",
                f"UPDATE IGNORE orders SET id = {chance.randrange(300)}, day = '2024-03-14' WHERE id = {number}",
                f"DELETE FROM orders WHERE id = {number}",
            ]
            statements.append(chance.choice(choices))
        source.run("USE shop", *statements)

    def sums_of_table():
        rows = source.run("SELECT day, region, COUNT(*), SUM(amount) FROM shop.orders GROUP BY 1, 2")
        return {(str(day), region, count, total) for day, region, count, total in rows}

    def sums_of_timeline(*options):
        result = CliRunner().invoke(timeline, ["query", "--json", "--data-dir", str(data), *options, SUMS])
        rows = map(json.loads, result.stdout.splitlines())
        return {(row["d"], row["region"], row["n"], Decimal(f"{row['total']:.6f}")) for row in rows}

    def catch_up():
        change()
        wait_until(lambda: sums_of_timeline() == sums_of_table(), "DuckDB has the sums of the table", 300)

    with (
        databases.Database("mariadb", tmp_path / "source", 7) as source,
        Broker(in_process=False) as broker,
        ExitStack() as replicator,
        ExitStack() as task,
    ):
        source.run(
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE orders (id INT PRIMARY KEY, day DATE, region CHAR(1), amount DECIMAL(12, 2))",
            f"INSERT INTO orders VALUES {', '.join(f'({number}, {values()})' for number in range(200))}",
        )
        specification.write_text(SPECIFICATION.format(servers=broker.address))
        settings = {
            "source": {"host": LOOPBACK, "port": source.port, "user": "corral", "password": databases.PASSWORD},
            "topics": {"brokers": str(broker.address), "prefix": "crm"},
            "include": ["shop"],
        }
        commands = {
            replicator: ["tests.support.interop.replication_process", json.dumps(["events", settings])],
            task: [
                *("corral", "timeline", "run", specification),
                *("--data-dir", data, "--every", "0.1", "--warehouse", WAREHOUSE),
            ],
        }
        replicator.enter_context(killed_at_exit(*commands[replicator]))
        wait_until(lambda: change() or "crm.shop.orders" in broker.topics())  # changes overlap the snapshot
        task.enter_context(killed_at_exit(*commands[task]))
        catch_up()
        # Each is killed while changes are on their way.
        for stack, command in commands.items():
            change()
            stack.close()
            change()
            stack.enter_context(killed_at_exit(*command))
            catch_up()
        change()
        broker.kill()
        change()
        broker.start()
        catch_up()
        assert sums_of_timeline("--spark", spark.address) == sums_of_table()
    counters = Catalog(data).manifest("orders").counters
    assert (counters["unparseable"], counters["processedWithError"]) == (0, 0)
