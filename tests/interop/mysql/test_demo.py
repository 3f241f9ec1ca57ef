"""``corral demo``: what it shows, and that it leaves no process and no file, however it ends."""

import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pymysql
import pytest

from tests.support.console.visitor import Visitor
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until


def processes_in(directory, argument=b""):
    """The demo and all its descendants have the directory in TMPDIR."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_ours = f"TMPDIR={directory}".encode() in (process / "environ").read_bytes()
            if is_ours and argument in (process / "cmdline").read_bytes():
                found.append(int(process.name))
    return found


@contextmanager
def demo(directory, *options, before="pass", **environment):
    program = f"import sys; {before}; from corral.cli.main import main; main()"
    command = [sys.executable, "-c", program, "demo", "--port", "0", *options]
    environment = {**os.environ, "TMPDIR": str(directory), **environment}
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(command, env=environment, cwd=directory, process_group=0, **output) as process:
        try:
            yield process
        finally:
            process.kill()
    wait_until(lambda: not processes_in(directory), "all processes have ended")
    assert not list(directory.iterdir())


def read_until(process, text):
    output = ""
    while text not in output:
        line = process.stdout.readline()
        assert line, output
        output += line
    return output


def visit(output):
    (url,) = re.findall(r"http://\S+", output)
    visitor = Visitor(url)
    return lambda path: visitor.ask("GET", path)[1]


def test_the_chart_has_the_sums_of_the_table(tmp_path):
    with demo(tmp_path) as process:
        output = read_until(process, "Ctrl-C")
        get = visit(output)
        database = pymysql.connect(read_default_file=re.search(r"--defaults-file=(\S+)", output)[1], autocommit=True)
        with database, database.cursor() as cursor:
            cursor.execute("UPDATE orders SET region = 'Oceania', amount = amount + 1 WHERE id <= 100")
            cursor.execute("DELETE FROM orders WHERE id BETWEEN 91 AND 120")
            # Newer orders go on changing.
            cursor.execute("SELECT DATE_FORMAT(UTC_TIMESTAMP() - INTERVAL 1 HOUR, '%Y-%m-%dT%H:00')")
            (end,) = cursor.fetchone()
            cursor.execute("SELECT region, SUM(amount) FROM orders WHERE ordered_at < %s GROUP BY 1", [end])
            sums = {region: float(amount) for region, amount in cursor.fetchall()}
        assert len(sums) == 4
        chart = f"corral/timeline/answer?name=orders&measure=sum:amount&split=region&interval=2000-01-01/{end}"
        wait_until(lambda: {name: round(amount, 2) for name, amount in get(chart)["rows"]} == sums, "equal sums")
        wait_until(lambda: get("corral/groups/lag").get("analytics"), "a lagging group")
        wait_until(lambda: "share" in [group["type"] for group in get("corral/groups")["groups"]], "a queue")
        wait_until(lambda: get("corral/znode?path=/shop/locks/stock")["stat"]["num_children"], "a held lock")
        assert [task["name"] for task in get("corral/replication")["tasks"]] == ["shop"]
        # As the terminal does it.
        os.killpg(process.pid, signal.SIGINT)
        assert process.wait(OUTSIDE_LIMIT_S) == 0
        assert not list(tmp_path.iterdir())


def test_what_is_missing_is_named_and_the_rest_runs(tmp_path, tmp_path_factory):
    broken = tmp_path_factory.mktemp("bin") / "mysqld"
    broken.write_text('#!/bin/sh\n[ "$1" = --version ] && exit\necho the disk is full\nexit 1\n')
    broken.chmod(0o755)
    with demo(tmp_path, before="sys.modules['duckdb'] = None", PATH=str(broken.parent)) as process:
        output = read_until(process, "Ctrl-C")
        assert re.search("No timeline chart: it needs duckdb.*pip install", output)
        assert re.search("No database.*\n.*the disk is full", output)
        get = visit(output)
        assert not get("session")["clusters"][0]["timeline"]
        assert get("corral/topics/sizes")["orders"][1] > 10_000
        process.terminate()
        assert process.wait(OUTSIDE_LIMIT_S) == 0


@pytest.mark.parametrize("victim", ["demo", "broker"])
def test_nothing_stays_after_a_kill_during_the_start(tmp_path, victim):
    def brokers():
        return processes_in(tmp_path, b"--zookeeper-port")

    with demo(tmp_path, "--no-database") as process:
        wait_until(brokers, "the broker is starting")
        if victim == "demo":
            os.killpg(process.pid, signal.SIGKILL)
        else:
            os.kill(brokers()[0], signal.SIGKILL)
            assert process.wait(OUTSIDE_LIMIT_S) == 1
            assert "Error: the demo's broker has ended with status -9" in process.stdout.read()
