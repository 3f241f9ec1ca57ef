"""What the pipeline does for every sink: where a task begins, snapshots on request, skips, and stored formats."""

from __future__ import annotations

import itertools
import json
import subprocess
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from corral.mysql.binlog import stream
from corral.mysql.errors import ConflictError, ReplicationError
from corral.mysql.schema.selection import Selection
from corral.mysql.settings import Topics, Webhook, read_task
from corral.mysql.sinks.webhook import WebhookClient
from corral.mysql.source import start_position
from corral.mysql.source.database import Source
from corral.testing import Broker
from tests.support.interop.databases import Database
from tests.support.interop.java_programs import compiled
from tests.support.interop.peers import KAFKA_JARS, LOOPBACK
from tests.support.interop.replicated import LIMIT_S, Task, address, difference
from tests.support.mysql.columns import definition, inserts
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    with Database("mariadb", tmp_path_factory.mktemp("sinks") / "s", 7) as database:
        yield database


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Database]:
    with Database("mysql-8.4", tmp_path_factory.mktemp("sinks") / "t", 8) as database:
        yield database


class Hook:
    """A task with a webhook: its notes, and the changes that it has sent."""

    def __init__(self, source: Database, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
        self.notes = ""
        self.requests: dict[int, list[tuple[str, int]]] = {}
        monkeypatch.setattr(WebhookClient, "connect", lambda _: None)
        monkeypatch.setattr(WebhookClient, "post", lambda _, body, key: self._take(json.loads(body)))
        source.run(f"CREATE DATABASE {name}", f"CREATE TABLE {name}.t (id INT PRIMARY KEY)")
        self.task = Task(source, source, name, include=(name,))
        self.task.settings = replace(self.task.settings, webhook=Webhook(f"http://{LOOPBACK}/"))
        self.task.notes = self

    def _take(self, body: Any) -> None:
        self.requests.setdefault(body["number"], [(change["op"], change["key"]["id"]) for change in body["changes"]])

    def read(self) -> str:
        return self.notes

    def write(self, text: str, *, now: bool) -> None:
        self.notes = text

    def expect(self, *changes: tuple[str, int]) -> None:
        until(self.task, lambda: sum(map(len, list(self.requests.values()))) >= len(changes))
        assert tuple(itertools.chain(*self.requests.values())) == changes


def until(task: Task, condition: Callable[[], object]) -> None:
    wait_until(lambda: task.error or condition(), limit_s=LIMIT_S)
    assert task.error is None


@pytest.mark.parametrize("server", ["source", "target"], ids=["mariadb", "mysql"])
@pytest.mark.parametrize("form", ["gtids", "file_offset"])
def test_a_new_task_starts_at_a_position(
    request: pytest.FixtureRequest, server: str, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = request.getfixturevalue(server)
    monkeypatch.setattr(start_position, "_PAGE", 3)
    hook = Hook(database, form, monkeypatch)
    database.run("FLUSH BINARY LOGS", f"INSERT INTO {form}.t VALUES (1)", f"INSERT INTO {form}.t VALUES (2)")
    with closing(Source(address(database))) as reader:
        at = reader.position()
    database.run(f"INSERT INTO {form}.t VALUES (3)")

    def starting(text: str) -> Task:
        hook.task.settings = replace(hook.task.settings, start_at=text, first_copy=False)
        return hook.task

    wrong = {
        "gtids": {"yesterday": "is not a position", f"{at.gtids}000": "has not reached"},
        "file_offset": {f"{at.file}:{at.offset + 1}": "no transaction begins", "other.000001:4": "has no binlog"},
    }
    for text, message in wrong[form].items():
        with starting(text) as task, pytest.raises(ReplicationError, match=message):
            task.fail()
    assert not hook.notes
    with starting(at.gtids if form == "gtids" else f"{at.file}:{at.offset}"):
        hook.expect(("c", 3))
    # From now on the checkpoint counts.
    with hook.task:
        database.run(f"INSERT INTO {form}.t VALUES (4)")
        hook.expect(("c", 3), ("c", 4))


def test_a_start_position_excludes_a_snapshot() -> None:
    table = {"source": {}, "target": {}, "start_at": "0-1-5"}
    assert read_task("a", table | {"first_copy": False}).start_at == "0-1-5"
    with pytest.raises(ReplicationError, match="first_copy = false"):
        read_task("a", table)


def test_records_after_overlapping_xa_and_a_requested_snapshot(
    source: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    def prepare(name: str, row: int) -> None:
        source.run(f"XA START '{name}'", f"INSERT INTO xa.t VALUES ({row})", f"XA END '{name}'", f"XA PREPARE '{name}'")

    hook = Hook(source, "xa", monkeypatch)
    task = hook.task
    with task:
        until(task, lambda: task.status and not task.status.tables_left)
        prepare("x", 1)
        prepare("y", 2)
        source.run("XA COMMIT 'x'")
        hook.expect(("c", 1))
        until(task, lambda: json.loads(hook.notes)["ends_with"] is None)
    # This run reads from the start of y, so it meets the commit of x without its rows.
    with task:
        source.run("XA COMMIT 'y'")
        hook.expect(("c", 1), ("c", 2))
    task.snapshots = ["xa.t"]
    with task:
        hook.expect(("c", 1), ("c", 2), ("r", 1), ("r", 2))
    hook.notes = json.dumps(json.loads(hook.notes) | {"version": 2})
    with task, pytest.raises(ReplicationError, match="upgrade this worker"):
        task.fail()


def test_a_database_after_conflicts(source: Database, target: Database) -> None:
    source.run("CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)", "INSERT INTO d.t VALUES (1), (2), (3)")
    with Task(source, target, "d", include=("d",)) as task:
        task.catch_up()
    target.run("DELETE FROM d.t")
    source.run("DELETE FROM d.t WHERE id = 1", "INSERT INTO d.t VALUES (4)", "DELETE FROM d.t WHERE id = 2")
    # The second conflict does not undo the skip of the first.
    with task.skipping(), pytest.raises(ConflictError):
        task.fail()
    assert list(target.run("SELECT id FROM d.t")) == [(4,)]
    task.snapshots = ["d.typo"]
    with task, pytest.raises(ReplicationError, match="no such table"):
        task.fail()
    task.snapshots = ["d.t"]
    with task:
        task.catch_up()
    assert difference(source, target, "d.t") == []
    target.run("ALTER TABLE corral_replicator.tasks COMMENT 'corral format 2'")
    with task, pytest.raises(ReplicationError, match="upgrade this worker"):
        task.fail()
    # As tasks have it that were created without a version.
    target.run("ALTER TABLE corral_replicator.tasks COMMENT ''")


def test_a_table_is_added_while_the_source_is_never_idle(
    source: Database, target: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    source.run("CREATE DATABASE busy", "USE busy", "CREATE TABLE a (id SERIAL)", "CREATE TABLE b (id INT PRIMARY KEY)")
    with Task(source, target, "busy", include=("busy.a",)) as task:
        task.catch_up()
    monkeypatch.setattr(stream, "HEARTBEAT_S", 1000)
    task.settings = replace(task.settings, selection=Selection(("busy",)))
    with task:
        until(task, lambda: source.run("INSERT INTO busy.a VALUES ()") or target.run("SHOW TABLES FROM busy LIKE 'b'"))


def test_kafka_connect_reads_records_and_heartbeats(source: Database, tmp_path: Path) -> None:
    def read(topic: str, count: int) -> list[Any]:
        messages: list[Any] = []
        with closing(Consumer({"bootstrap.servers": broker.address, "group.id": "test"})) as consumer:
            until(task, lambda: topic in consumer.list_topics(timeout=LIMIT_S).topics)
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            until(task, lambda: messages.extend(consumer.consume(count, 0.2)) or len(messages) >= count)
        return messages[:count]

    mode = "SET sql_mode='ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone='+00:00'"
    source.run("CREATE DATABASE c", "USE c", mode, definition("old"), *inserts("old"))
    ((count,),) = source.run("SELECT COUNT(*) FROM c.old")
    task = Task(source, source, "c", include=("c",))
    with Broker(num_partitions=1) as broker:
        task.settings = replace(task.settings, topics=Topics(broker.address, "p", heartbeat_s=1, schemas=True))
        with task:
            old = read("p.c.old", count)
            source.run("USE c", mode, definition("new"), *inserts("new"))
            new = read("p.c.new", count)
            heartbeats = read("__debezium-heartbeat.p", 2)
    assert json.loads(heartbeats[0].key())["payload"] == {"serverName": "p"}
    # The snapshot and the binlog give the same schema.
    assert json.loads(old[0].value())["schema"] == json.loads(new[0].value().replace(b"p.c.new", b"p.c.old"))["schema"]
    lines = [part for message in (*old, *new, *heartbeats) for part in (message.key(), message.value())]
    command = compiled("ConnectRecords", KAFKA_JARS, tmp_path)
    output = subprocess.run(command, input=b"\n".join(lines), stdout=subprocess.PIPE, check=True).stdout
    for line, converted in zip(lines, output.splitlines(), strict=True):
        sent = json.loads(line)["payload"]
        sent.pop("transaction", None)
        for name, value in (sent.get("after") or {}).items():
            if isinstance(value, int) and value >= 2**63:
                # BIGINT UNSIGNED wraps around, as in Debezium.
                sent["after"][name] = value - 2**64
        assert json.loads(converted)["payload"] == sent
