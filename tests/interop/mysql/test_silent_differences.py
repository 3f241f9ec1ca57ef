"""Cases in which a task could go on with a target that differs: it gets them right, or stops with the reason."""

from __future__ import annotations

import json
import time
from dataclasses import replace

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions

from corral.mysql.binlog.positions import Position
from corral.mysql.checks.task import check_task
from corral.mysql.errors import PurgedError, ReplicationError, UnreachableError
from corral.mysql.settings import read_task
from corral.testing import Broker
from tests.support.interop.databases import Database
from tests.support.interop.replicated import LIMIT_S, Task, difference
from tests.support.kafka.random_cluster import delete_records
from tests.support.waiting import wait_until

UUID = "123e4567-e89b-12d3-a456-426655440000"


@pytest.fixture(scope="module")
def mariadb(tmp_path_factory):
    with Database("mariadb", tmp_path_factory.mktemp("silent") / "mariadb", 7) as database:
        yield database


@pytest.fixture(scope="module")
def mysql(tmp_path_factory):
    with Database("mysql-8.4", tmp_path_factory.mktemp("silent") / "mysql", 8, ["--gtid-mode=OFF"]) as database:
        yield database


@pytest.fixture(scope="module")
def broker():
    with Broker(num_partitions=1) as running:
        yield running


def wait_for_rows(task, select, rows):
    wait_until(lambda: task.error or (task.status and task.target.run(select) == rows), limit_s=LIMIT_S)
    assert task.error is None


def errors_of(task):
    return [finding.problem for finding in check_task(task.settings) if finding.is_error]


@pytest.mark.parametrize(
    ("kind", "columns", "values", "condition"),
    [
        ("mariadb", "a UUID, b INET6", f"'{UUID}', '1::'", f"a = '{UUID}' AND b = '1::'"),
        ("mysql", "a BINARY(2), b TEXT", "'ab', 'x'", "a = 'ab' AND b REGEXP '^X'"),
    ],
)
def test_a_filter_knows_the_types_of_its_columns(request, kind, columns, values, condition):
    server = request.getfixturevalue(kind)
    server.run("CREATE DATABASE typed", f"CREATE TABLE typed.t (id INT PRIMARY KEY, {columns})")
    server.run(f"INSERT INTO typed.t VALUES (1, {values}), (2, NULL, NULL)")
    options = {"include": ("typed",), "renamed": {"typed": "typed_copy"}, "where": {"typed.t": condition}}
    with Task(server, server, "typed", **options) as task:
        wait_until(lambda: task.error or (task.status and not task.status.tables_left), limit_s=LIMIT_S)
        server.run("INSERT INTO typed.t VALUES (3, NULL, NULL)", f"INSERT INTO typed.t VALUES (4, {values})")
        wait_for_rows(task, "SELECT id FROM typed_copy.t ORDER BY id", ((1,), (4,)))


def test_a_filter_that_would_select_other_rows_is_refused(mariadb, mysql):
    mariadb.run("CREATE DATABASE odd", "CREATE TABLE odd.t (id INT PRIMARY KEY, state ENUM('new', 'old'))")
    mariadb.run("INSERT INTO odd.t VALUES (1, 'new'), (2, 'old')")
    for condition, count in (("state = 2", 1), ("state <> 2", 1), ("state = 'old'", 0)):
        errors = errors_of(Task(mariadb, mysql, "odd", include=("odd",), where={"odd.t": condition}))
        assert ["would select other rows" in error for error in errors] == [True] * count


def test_a_binlog_that_was_reset_is_not_continued(mysql, mariadb):
    def reset_and_insert(*ids):
        mysql.run("RESET BINARY LOGS AND GTIDS", *(f"INSERT INTO reset.t VALUES ({each})" for each in ids))

    mysql.run("CREATE DATABASE reset", "CREATE TABLE reset.t (id INT PRIMARY KEY)")
    reset_and_insert(1)
    created = int(time.time())
    with Task(mysql, mariadb, "reset", include=("reset",)) as task:
        task.catch_up()
        mysql.run("INSERT INTO reset.t VALUES (2)")
        task.catch_up()
    wait_until(lambda: time.time() > created + 1)
    # The checkpoint is the end of a transaction in the new file, too.
    reset_and_insert(3, 4, 5)
    with task, pytest.raises(ReplicationError, match="as after RESET MASTER"):
        task.fail()
    with task.starting_at(Position("binlog.000001", 4, "")):
        task.catch_up()
    assert difference(mysql, mariadb, "reset.t") == []


@pytest.mark.parametrize(
    ("body", "is_refused"),
    [
        ("BEGIN /* no @corral_replicator yet */ SET NEW.v = 1; END", True),
        ("IF @corral_replicator_off IS NULL THEN SET NEW.v = 1; END IF", True),
        ("BEGIN IF @corral_replicator IS NULL THEN DO 1; END IF; SET NEW.v = 1; END", True),
        ("BEGIN IF @corral_replicator IS NULL THEN IF NEW.v THEN DO 1; END IF; SET NEW.v = 1; END IF; END", False),
        ("SET NEW.v = IF(@corral_replicator, NEW.v, 1)", False),
    ],
)
def test_a_trigger_is_not_guarded_by_naming_the_variable(mysql, mariadb, body, is_refused):
    for server in (mysql, mariadb):
        server.run("CREATE DATABASE IF NOT EXISTS fired", "CREATE TABLE IF NOT EXISTS fired.t (v INT PRIMARY KEY)")
    mariadb.run(f"CREATE OR REPLACE TRIGGER fired.one BEFORE INSERT ON fired.t FOR EACH ROW {body}")
    errors = errors_of(Task(mysql, mariadb, "fired", include=("fired",)))
    assert ["once more" in error for error in errors] == [True] * is_refused


class FromTopic(Task):
    """Applies the topic of the table ``NAME.t``."""

    def __init__(self, broker, target, name, columns="v INT"):
        super().__init__(target, target, name)
        self.topic, self.select = f"p.{name}.t", f"SELECT id FROM {name}.t ORDER BY id"
        self.admin = AdminClient({"bootstrap.servers": broker.address, "log_level": 0})
        self._producer = Producer({"bootstrap.servers": broker.address, "log_level": 0})
        broker.create_topic(self.topic)
        target.run(f"CREATE DATABASE {name}", f"CREATE TABLE {name}.t (id INT PRIMARY KEY, {columns})")
        source = {"brokers": broker.address, "prefix": "p"}
        settings = read_task(name, {"source": source, "target": {}, "include": [name]})
        self.settings = replace(settings, target=self.settings.target)

    def send(self, *ids, **values):
        for each in ids:
            self._producer.produce(self.topic, json.dumps({"op": "c", "after": {"id": each, **values}}), partition=0)
        assert self._producer.flush(LIMIT_S) == 0


def test_records_that_were_deleted_stop_a_task_from_topics(broker, mariadb):
    task = FromTopic(broker, mariadb, "short")
    task.send(1, 2, 3)
    delete_records(broker, (task.topic, 0), 2)
    with task, pytest.raises(PurgedError, match=f"rewind` to {task.topic}:0:2"):
        task.fail()
    with task.starting_at(Position("", 4, "")):
        wait_for_rows(task, task.select, ((3,),))
    task.send(4)
    task.admin.delete_topics([task.topic])[task.topic].result()
    wait_until(lambda: task.topic not in broker.topics())
    with task, pytest.raises(UnreachableError, match=f"{task.topic} was deleted"):
        task.fail()


def test_partitions_that_were_added_behind_a_task_stop_it(broker, mariadb):
    task = FromTopic(broker, mariadb, "grown")
    task.send(1)
    with task:
        wait_for_rows(task, task.select, ((1,),))
    task.send(2)
    task.admin.create_partitions([NewPartitions(task.topic, 2)])[task.topic].result()
    wait_until(lambda: len(task.admin.list_topics(task.topic).topics[task.topic].partitions) == 2)
    with task, pytest.raises(ReplicationError, match="got more partitions"):
        task.fail()
    with task.starting_at(Position("", 4, f"{task.topic}:0:1")):
        wait_for_rows(task, task.select, ((1,), (2,)))


@pytest.mark.parametrize(
    ("name", "column", "exact", "finer"),
    [
        ("priced", "DECIMAL(8, 2)", "1.2300", "1.2345"),
        ("stamped", "TIMESTAMP NULL", "2020-01-01T00:00:00Z", "2020-01-01T00:00:00.5Z"),
        ("timed", "TIME(1)", 100_000, 110_000),
    ],
)
def test_a_value_from_a_topic_is_not_rounded(broker, mariadb, name, column, exact, finer):
    task = FromTopic(broker, mariadb, name, f"v {column}")
    task.send(1, v=exact)
    task.send(2, v=finer)
    with task, pytest.raises(ReplicationError, match=f"{task.topic}:0:1: .* does not fit the type of the column v"):
        task.fail()
