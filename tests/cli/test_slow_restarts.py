"""Starts and rolling restarts of members that take minutes, on a clock that only the waits advance."""

from __future__ import annotations

import functools
import json
import time
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from corral.cli.clusters import cluster, ensemble
from corral.cli.main import corral
from corral.ops import reporter
from corral.ops.cluster import brokers, control, rollout
from corral.ops.cluster.members import Health, Outcome
from corral.ops.processes.diagnosis import Diagnosis
from corral.ops.processes.server_status import ServerStatus
from corral.system.backoff import Backoff
from tests.support.waiting import wait_until


class Clock:
    now_s = 0.0

    def monotonic(self):
        return self.now_s

    def sleep(self, seconds):
        self.now_s += max(seconds, 0.001)


@dataclass
class Host:
    """Responds as the commands on a host do."""

    number: int
    kind: str
    clock: Clock
    hosts: list[Host]
    start_s: float = 1.0
    is_earlier_release: bool = False
    has_new_files: bool = True
    ready_s: float = 0.0
    starts: int = 0
    poll_s: float = field(default=1.0, init=False)

    @property
    def name(self):
        return f"host {self.number}"

    def health(self):
        status = ServerStatus("x:1", kind=self.kind, broker_id=self.number)
        if not self.has_new_files and not self.is_earlier_release:
            status = status._replace(started_ns=self.starts)
        if self.clock.now_s < self.ready_s:
            status = status._replace(trouble=Diagnosis("process 7 runs and does not answer", "wait", 7))
        else:
            status = status._replace(is_running=True, mode="broker" if self.kind == "broker" else "follower")
        return Health(ServerStatus.from_json(status.to_json()))

    def run(self, verb, waits_s=0.0):
        if verb == "safe-to-stop --json":
            return Outcome(0, ['{"safe": true, "obstacles": []}'])
        if verb == "cluster status --json":
            running = [{"id": each.number, "address": "x:1"} for each in self.hosts if each.health().mode]
            return Outcome(0, [json.dumps({"findings": [], "brokers": running})])
        verb, _, wait = verb.partition(" --wait ")
        if wait and self.is_earlier_release:
            return Outcome(2, ["Error: No such option: --wait"])
        if verb == "start":
            return Outcome(1, ["Starting corral ... already running as process 7."])
        limit_s = 60 if self.is_earlier_release else float(wait or 600)
        assert waits_s >= limit_s
        assert all(each.health().mode for each in self.hosts if each is not self), "two members are down"
        self.starts, self.has_new_files, self.ready_s = self.starts + 1, False, self.clock.now_s + self.start_s
        self.clock.sleep(min(self.start_s, limit_s))
        if self.start_s > limit_s:
            return Outcome(1, ["Starting corral ... NOT ANSWERING YET"])
        return Outcome(0, ["Starting corral ... STARTED"])


@pytest.fixture(params=["cluster", "ensemble"])
def site(request, tmp_path, monkeypatch):
    """Three hosts, of which the second needs five minutes to start."""
    clock, hosts, target = Clock(), [], tmp_path / "hosts"
    hosts += [Host(number, "broker" if request.param == "cluster" else "server", clock, hosts) for number in (1, 2, 3)]
    hosts[1].start_s = 300
    target.write_text("a /configuration\n")

    class OnClock(Backoff):
        __init__ = functools.partialmethod(Backoff.__init__, clock=clock.monotonic)
        up_to = functools.partial(Backoff.up_to, clock=clock.monotonic)

    for module in (control, brokers):
        monkeypatch.setattr(module, "time", clock)
        monkeypatch.setattr(module, "Backoff", OnClock)
    monkeypatch.setattr(cluster, "servers_and_brokers", lambda *_: ([], hosts))
    monkeypatch.setattr(ensemble, "members_of", lambda *_: hosts)

    def run(verb, *options, status=0):
        result = CliRunner().invoke(corral, [request.param, verb, str(target), *options], catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result.output

    return SimpleNamespace(run=run, hosts=hosts, slow=hosts[1], clock=clock, starts=lambda: [h.starts for h in hosts])


@pytest.mark.parametrize("is_earlier_release", [False, True])
@pytest.mark.parametrize(("start_s", "options"), [(300, ()), (900, ("--wait", "1000"))])
def test_a_slow_start_is_waited_for(site, start_s, options, is_earlier_release):
    site.slow.start_s, site.slow.is_earlier_release = start_s, is_earlier_release
    site.run("restart", *options)
    assert site.starts() == [1, 1, 1]
    site.run("restart", *options)
    assert site.starts() == [2, 2, 2]


@pytest.mark.parametrize("pause_s", [150, 1000], ids=["still starting", "started"])
def test_the_same_command_gets_past_a_slow_member(site, pause_s):
    output = site.run("restart", "--wait", "100", status=1)
    assert "Repeat the command" in output
    assert "not restarted: host 3\n" in output
    site.clock.sleep(pause_s)
    assert "host 2: restarted already" in site.run("restart", "--wait", "100")
    assert site.starts() == [1, 1, 1]


@pytest.mark.parametrize(("reason", "starts"), [("files", [2, 1, 1]), ("--all", [2, 2, 1]), ("age", [2, 2, 1])])
def test_a_member_is_restarted_again_if_there_is_a_reason(site, monkeypatch, reason, starts):
    site.run("restart", "--wait", "100", status=1)
    site.clock.sleep(1000)
    site.hosts[0].has_new_files = reason == "files"
    if reason == "age":
        monkeypatch.setattr(rollout, "time", SimpleNamespace(time=lambda: time.time() + 86_400))
    site.run("restart", *["--all"] * (reason == "--all"))
    assert site.starts() == starts


def test_a_restart_that_did_not_take_place_is_not_skipped(site, monkeypatch):
    site.slow.has_new_files = False
    with monkeypatch.context() as patch:
        run = site.slow.run
        patch.setattr(site.slow, "run", lambda verb, *more: Outcome(255, []) if verb == "restart" else run(verb, *more))
        site.run("restart", status=1)
    site.run("restart")
    assert site.starts() == [1, 1, 1]


def test_a_restart_needs_no_state_directory(site, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "hosts"))
    assert site.run("restart").count("the next one begins again with the first member") == 1


def test_start_waits_for_a_process_that_is_starting_already(site):
    site.slow.ready_s = 300
    assert "host 2: not answering" in site.run("start", "--wait", "100", status=1)
    site.run("start")


def test_a_long_wait_shows_its_progress(monkeypatch):
    monkeypatch.setattr(reporter, "REMINDER_S", 0.01)
    passed = []
    with reporter.reminding(passed.append):
        wait_until(lambda: len(passed) > 1, "two reminders")
    assert passed == sorted(passed)
