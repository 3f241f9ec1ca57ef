"""Queries on Apache Spark with two executors, over Iceberg tables in SeaweedFS. DuckDB is the reference."""

from __future__ import annotations

import importlib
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
from corral.timeline import datasources
from corral.timeline.catalog import Catalog
from corral.timeline.database import Database, QueryCancelledError, QueryError, QueryTimeoutError
from corral.timeline.http.server import TimelineServer
from corral.timeline.iceberg.expiry import MAX_SNAPSHOT_AGE
from corral.timeline.iceberg.link import Link, read_link
from corral.timeline.iceberg.table import IcebergTable
from corral.timeline.native_queries import queries as native
from corral.timeline.spark.opening import open_database
from corral.timeline.sql.errors import UnsupportedError
from corral.timeline.sql.statement import prepare, run
from tests.support.iceberg_rules import check_table
from tests.support.interop import databases
from tests.support.interop.iceberg_rest import rest_catalog
from tests.support.interop.object_store import empty_bucket
from tests.support.interop.peers import LOOPBACK, REPOSITORY
from tests.support.interop.spark import spark_cluster
from tests.support.random_tables import WHOLE, fill_table, load_table, random_predicates
from tests.support.spark_queries import NATIVE_QUERIES, QUERIES, make_table
from tests.support.timeline_messages import sent, store
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

pytestmark = [pytest.mark.interop, pytest.mark.timeout(2400)]

WAREHOUSE = "s3://lake/tables"


@pytest.fixture(scope="module")
def spark(tmp_path_factory):
    folder = tmp_path_factory.mktemp("spark")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        with empty_bucket("lake", folder, patch), spark_cluster(folder / "spark") as cluster:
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
    wait_until(lambda: not has_job(), limit_s=OUTSIDE_LIMIT_S)
    with ThreadPoolExecutor(1) as thread, spark.paused_executors():
        running = thread.submit(result_of, on_spark, sql, sqlQueryId="slow")
        wait_until(has_job, limit_s=OUTSIDE_LIMIT_S)
        assert on_spark.cancel("slow")
        with pytest.raises(QueryCancelledError):
            running.result()
        wait_until(lambda: not has_job(), "Spark stops the cancelled job", OUTSIDE_LIMIT_S)
        with pytest.raises(QueryTimeoutError, match="longer than 2 s"):
            result_of(on_spark, sql, timeout=2000)
        wait_until(lambda: not has_job(), "Spark stops the job after its time limit", OUTSIDE_LIMIT_S)


def test_the_server_runs_queries_on_both_executors(home, spark):
    def completed_tasks():
        return {each["id"]: each["completedTasks"] for each in spark.status("executors") if each["id"] != "driver"}

    def both_have_worked():
        body = json.dumps({"query": "SELECT COUNT(*) AS n FROM (SELECT id, SUM(d) FROM t GROUP BY 1)"}).encode()
        request = urllib.request.Request(f"{server.url}/druid/v2/sql", body, {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=OUTSIDE_LIMIT_S) as response:
            assert json.load(response) == [{"n": 44}]
        return sum(count > before.get(name, 0) for name, count in completed_tasks().items()) == 2

    before = completed_tasks()
    with TimelineServer(home, port=0, spark=spark.address) as server:
        wait_until(both_have_worked, limit_s=OUTSIDE_LIMIT_S)


@pytest.fixture(scope="module")
def session(spark, tmp_path_factory):
    """A user's own session. It shares the REST catalog ``lake`` with Corral."""
    # Only Corral's way of importing pyspark works in a worker of xdist, whose main program has no file.
    importlib.import_module("corral.timeline.spark.connect")
    from pyspark.sql.connect.session import SparkSession

    with rest_catalog(tmp_path_factory.mktemp("rest")) as url, pytest.MonkeyPatch.context() as patch:
        patch.setattr("pyiceberg.catalog._ENV_CONFIG.config", {"catalog": {"lake": {"uri": url}}})
        opened = SparkSession(spark.address)
        settings = {
            "": "org.apache.iceberg.spark.SparkCatalog",
            ".type": "rest",
            ".uri": url,
            ".cache-enabled": "false",
        }
        for name, value in settings.items():
            opened.conf.set(f"spark.sql.catalog.lake{name}", value)
        yield opened
        opened.stop()


@pytest.mark.parametrize("seed", [10, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(11, 14))])
def test_each_predicate_gives_the_rows_of_the_model_in_pyiceberg_and_spark(tmp_path, spark, session, seed):
    rng, name = random.Random(seed), f"lake.seed{seed}.clicks"
    rows = fill_table(tmp_path, rng, Link("lake", f"seed{seed}"))
    table, predicates = load_table(tmp_path), random_predicates(rng, rows, 12 if seed == 10 else 60)
    check_table(table.metadata_location)
    selects = [f"SELECT {n} AS n, id FROM {name} WHERE {it.spark_sql()}" for n, it in enumerate(predicates)]
    matches = session.sql(" UNION ALL ".join(selects)).toArrow().group_by("n").aggregate([("id", "list")])
    in_spark = {row["n"]: sorted(row["id_list"]) for row in matches.to_pylist()}
    for number, predicate in enumerate(predicates):
        assert predicate.ids_in_pyiceberg(table) == predicate.ids(rows), predicate
        assert in_spark.get(number, []) == predicate.ids(rows, is_nan_largest=True), predicate
    sql = "SELECT _deleted, _file, COUNT(*) FROM clicks WHERE price > 8 GROUP BY 1, 2 ORDER BY 1, 2"
    with Database(tmp_path) as on_duckdb, open_database(tmp_path, spark.address) as on_spark:
        assert result_of(on_spark, sql) == result_of(on_duckdb, sql)


@pytest.mark.soak
def test_spark_deletes_rows_while_a_task_commits(tmp_path, spark, session):
    store(tmp_path, WHOLE, [sent(*({"at": 0, "id": n, "_deleted": False} for n in range(3)))], link=Link("lake"))
    wait_until(lambda: not spark.status("jobs?status=running"), limit_s=OUTSIDE_LIMIT_S)
    with ThreadPoolExecutor(1) as thread, datasources.open_writer(tmp_path, "clicks") as writer:
        with spark.paused_executors():
            deleting = thread.submit(session.sql, "DELETE FROM lake.corral.clicks WHERE id = 1")
            wait_until(
                lambda: deleting.done() or spark.status("jobs?status=running"), "Spark has planned", OUTSIDE_LIMIT_S
            )
            for _ in range(13):
                writer.commit()
        deleting.result()
    load_table(tmp_path).transaction().set_properties({MAX_SNAPSHOT_AGE: "1"}).commit_transaction()
    store(tmp_path, WHOLE, [sent({"at": 0, "id": 3.5})])
    assert len(load_table(tmp_path).snapshots()) == 11
    assert sorted(session.table("lake.corral.clicks").toArrow()["id"].to_pylist()) == [0, 2, 3.5]
    datasources.delete(tmp_path, "clicks")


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
        wait_until(lambda: sums_of_timeline() == sums_of_table(), "DuckDB has the sums of the table", OUTSIDE_LIMIT_S)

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
