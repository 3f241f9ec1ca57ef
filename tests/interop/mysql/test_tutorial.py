"""The commands and files of docs/tutorial.md, after the installation, give the output that the page shows."""

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.support.console.visitor import Visitor
from tests.support.interop.peers import free_port
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

PAGE = Path(__file__).parents[3] / "docs" / "tutorial.md"
BLOCK = re.compile(r"(?:Save this as `(\S+)`[^\n]*\n\n)?```(console|sql|toml)\n(.*?)```", re.DOTALL)
COMMAND = re.compile(r"^\$ (.*\n(?:    .*\n)*)((?:[^$].*\n)*)", re.MULTILINE)
KEEPS_RUNNING = ("corral broker", "mariadbd", "corral replicator run", "corral timeline run")


def test_the_tutorial_ends_in_a_chart_with_the_sums_of_the_table(tmp_path):
    ports = {port: str(free_port()) for port in ("9092", "2181", "8090", "3307")}
    page = re.sub("|".join(ports), lambda port: ports[port[0]], PAGE.read_text())
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    shell = {"cwd": tmp_path, "env": {**os.environ, "PATH": path}, "shell": True, "text": True}

    def run(command):
        done = subprocess.run(command, capture_output=True, timeout=OUTSIDE_LIMIT_S, check=False, **shell)
        assert done.returncode == 0, f"{command}{done.stdout}{done.stderr}"
        return done.stdout.split()

    def keep_running(command, expected):
        log = tmp_path / f"{len(list(tmp_path.glob('*.log')))}.log"
        process = running.enter_context(subprocess.Popen(f"exec {command.strip()} > {log} 2>&1", **shell))
        running.callback(process.kill)

        def is_ready():
            output = log.read_text() if log.exists() else ""
            assert process.poll() is None, output
            return expected.replace("...", "").strip() in output

        wait_until(is_ready, command)

    def step(command, expected):
        if command.startswith(KEEPS_RUNNING):
            keep_running(command, expected)
        elif command.startswith("corral timeline query"):
            wait_until(lambda: chart_rows() == table_rows(expected), "the chart has the sums of the table")
            assert run(command) == expected.split()
        elif output := run(command):
            assert not expected or output == expected.split()
        else:
            assert not expected

    def chart_rows():
        answer = visitor.ask("GET", "corral/timeline/answer?name=orders&interval=P1D&measure=sum:amount&split=region")
        return answer[0] == 200 and sorted(answer[1]["rows"])

    def table_rows(text):
        return [[region, json.loads(amount)] for region, _, amount in map(str.split, text.splitlines()[1:])]

    visitor = Visitor(f"http://localhost:{ports['8090']}/")
    with ExitStack() as running:
        for name, _, text in BLOCK.findall(page):
            if name:
                (tmp_path / name).write_text(text)
            for command, expected in COMMAND.findall(text):
                step(command, expected)
        assert visitor.ask("GET", "corral/groups/lag")[1]["analytics"] == 3
        assert len(chart_rows()) == 3
