"""Several processes write one Iceberg table while they are added, paused and killed."""

from __future__ import annotations

import json
import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner

import corral.sync
from corral.cli.timeline.command import timeline
from corral.testing import Broker, Server
from corral.timeline.errors import ConflictError
from corral.timeline.iceberg.link import Link
from corral.timeline.tasks.progress import Progress
from tests.support.timeline_tasks import WAIT_S, Topic, running
from tests.support.waiting import wait_until
from tests.support.zookeeper.expiry import expire_owner

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

DAY_MS = 1767225600000


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


@pytest.fixture(scope="module")
def zookeeper():
    with Server() as server, corral.sync.connect(str(server.address)) as client:
        yield server, client


def test_each_record_counts_once_while_processes_come_and_go(broker, zookeeper, tmp_path):
    server, client = zookeeper
    topic = Topic(broker, "clicks", tmp_path / "data")
    file = tmp_path / "clicks.json"
    file.write_text(json.dumps(topic.given))
    command = [sys.executable, "-m", "corral", "timeline", "run", file, "--data-dir", topic.home, "--iceberg"]
    command += ["--zookeeper", str(server.address), "--session-timeout", "60", "--threads", "1"]
    with ExitStack() as stack:

        def start(every):
            process = stack.enter_context(subprocess.Popen([*command, "--every", every], stdout=subprocess.DEVNULL))
            stack.callback(process.kill)
            return process

        # The first one commits only when its share changes, so it is paused with records in its memory.
        paused, killed = start("3600"), start("0.2")
        topic.wait_for_members(client, 2)
        topic.write()
        wait_until(lambda: any(topic.offsets().values()), "one process has committed", WAIT_S)
        # A process that is paused within SQLite's own lock holds up the others until it continues.
        with closing(sqlite3.connect(topic.home / ".iceberg/catalog.db", timeout=WAIT_S)) as catalog:
            catalog.execute("BEGIN EXCLUSIVE")
            paused.send_signal(signal.SIGSTOP)
            os.waitpid(paused.pid, os.WUNTRACED)
        topic.write()
        expire_owner(server, f"*:{paused.pid}:*")
        topic.wait_for_members(client, 1)
        topic.wait_for_all()
        paused.send_signal(signal.SIGCONT)
        added = start("0.2")
        topic.wait_for_members(client, 3)
        topic.write()
        killed.kill()
        topic.write()
        expire_owner(server, f"*:{killed.pid}:*")
        topic.wait_for_members(client, 2)
        paused.terminate()
        assert paused.wait(WAIT_S) == 0
        topic.write()
        topic.wait_for_all()
        added.terminate()
        assert added.wait(WAIT_S) == 0
    topic.check()


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_writer_that_was_overtaken_stores_nothing(broker, tmp_path, monkeypatch, has_bug):
    """The planted bug is a commit that does not compare offsets. It shows that the check of these tests can fail."""
    monkeypatch.setattr(
        "pyiceberg.catalog._ENV_CONFIG.config",
        {"catalog": {"lake": {"uri": f"sqlite:///{tmp_path}/lake.db", "warehouse": f"file://{tmp_path}/lake"}}},
    )
    if has_bug:
        monkeypatch.setattr(Progress, "_check", lambda *_: None)
    topic = Topic(broker, f"overtaken_{int(has_bug)}", tmp_path / "one")
    topic.link = Link("lake")
    topic.write()
    file = tmp_path / "task.json"
    file.write_text(json.dumps(topic.given))
    with ExitStack() as stack:
        if not has_bug:
            stack.enter_context(pytest.raises(ConflictError, match="need --zookeeper"))
        slow = stack.enter_context(running(topic, 3600))
        wait_until(lambda: slow.counts.processed == topic.written, "the records are read", WAIT_S)
        arguments = ["run", str(file), "--once", "--catalog", "lake", "--data-dir", str(tmp_path / "two")]
        assert CliRunner().invoke(timeline, arguments).exit_code == 0
    if has_bug:
        with pytest.raises(AssertionError):
            topic.check()
    else:
        topic.check()


def test_a_standby_continues_change_records_with_their_row_state(broker, zookeeper, tmp_path):
    _, client = zookeeper
    topic = Topic(broker, "orders", tmp_path)
    topic.given |= {"format": "changes", "rollup": True, "time": "at", "dimensions": ["region"]}
    topic.given |= {"measures": {"amount": "sum(amount) as long"}}

    def change(key, operation, region, amount):
        after = {"id": key, "at": DAY_MS, "region": region, "amount": amount}
        topic.send({"op": operation, "before": None, "after": after, "source": {}}, key=json.dumps({"id": key}))

    for key in range(8):
        change(key, "c", "north", 10)
    file = tmp_path / "task.json"
    file.write_text(json.dumps(topic.given))
    for arguments in (["run", str(file), "--once"], ["convert", "orders"]):
        result = CliRunner().invoke(timeline, [*arguments, "--data-dir", str(tmp_path)])
        assert result.exit_code == 0, result.output
    with ExitStack() as first:
        first.enter_context(running(topic, 0.1, client))
        topic.wait_for_members(client, 1)
        with running(topic, 0.1, client) as standby:
            topic.wait_for_members(client, 2)
            change(0, "u", "south", 5)
            topic.wait_for_all()
            assert standby.counts.processed == 0
            first.close()
            change(0, "u", "south", 7)
            change(1, "u", "south", 1)
            topic.wait_for_all()
    assert topic.ask("SELECT region, sum(amount) FROM orders GROUP BY 1 ORDER BY 1") == [("north", 60), ("south", 8)]
