"""``--stall SECONDS`` finds races: it pauses a worker with all its processes at random moments, as a busy host does."""

from __future__ import annotations

import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from tests.support.waiting import SHORTEST_S


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stall", type=float, metavar="SECONDS", help="pause each worker for so long, again and again")
    parser.addoption("--stall-every", type=float, default=10, metavar="SECONDS", help="the mean time between stalls")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.stall and not hasattr(config, "workerinput"):
        if not config.option.numprocesses or not Path("/proc/self/environ").exists():
            raise pytest.UsageError("--stall needs Linux and --numprocesses")
        config.pluginmanager.register(Stalls())


def running_processes(worker: int, variables: set[bytes]) -> set[int]:
    """The worker's descendants, and the daemons that have inherited its variables. Not those that a test has paused."""
    children: dict[int, list[int]] = {}
    family, paused = [worker], set()
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            pid = int(path.name)
            state, parent = (path / "stat").read_bytes().rpartition(b")")[2].split()[:2]
            children.setdefault(int(parent), []).append(pid)
            if state == b"T":
                paused.add(pid)
            if variables <= set((path / "environ").read_bytes().split(b"\0")):
                family.append(pid)
    for pid in family:
        family += children.pop(pid, [])
    return set(family) - paused


def _send(pids: set[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


class Staller(threading.Thread):
    def __init__(self, node) -> None:
        super().__init__()
        self.options = node.config.option
        self.pid = node.gateway._rinfo().pid
        self.variables = {
            f"PYTEST_XDIST_WORKER={node.gateway.id}".encode(),
            f"PYTEST_XDIST_TESTRUNUID={node.workerinput['testrunuid']}".encode(),
        }
        self.ended = threading.Event()
        self.reported = threading.Event()
        self.stalled_at: list[float] = []

    def run(self) -> None:
        rng = Random()
        while not self.ended.wait(rng.uniform(0, 2 * self.options.stall_every)):
            self.stall()
            # Several stalls within one timeout would add up to a longer one.
            self.reported.wait(SHORTEST_S)

    def stall(self) -> None:
        paused = {self.pid}
        try:
            _send(paused, signal.SIGSTOP)
            paused |= running_processes(self.pid, self.variables)
            _send(paused, signal.SIGSTOP)
            self.stalled_at.append(time.time())
            self.reported.clear()
            self.ended.wait(self.options.stall)
        finally:
            _send(paused - {self.pid}, signal.SIGCONT)
            _send({self.pid}, signal.SIGCONT)

    def stop(self) -> None:
        self.ended.set()
        self.reported.set()
        self.join()


class Stalls:
    def __init__(self) -> None:
        self.stallers: dict[object, Staller] = {}

    def pytest_xdist_node_collection_finished(self, node) -> None:
        self.stallers[node] = Staller(node)
        self.stallers[node].start()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        staller = self.stallers[report.node]
        staller.reported.set()
        report.stalls = [f"{at - report.start:.1f}" for at in staller.stalled_at if report.start <= at <= report.stop]
        if report.stalls:
            report.sections.append((f"stalls, in seconds after the {report.when} began", ", ".join(report.stalls)))

    def pytest_testnodedown(self, node) -> None:
        if node in self.stallers:
            self.stallers[node].stop()

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self) -> None:
        for staller in self.stallers.values():
            staller.stop()

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.line(f"{sum(len(staller.stalled_at) for staller in self.stallers.values())} stalls")
