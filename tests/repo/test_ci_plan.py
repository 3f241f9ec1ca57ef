"""Which suites a plain run of CI chooses, on a clock that the test moves."""

import subprocess
from datetime import UTC, datetime, timedelta

import pytest
from tools.ci.checkout import hash_files
from tools.ci.record import RECORD, Pass, read_record, write_record
from tools.ci.run import Run, list_due
from tools.ci.runner import Result
from tools.ci.suites import Suites

NAMES = "abcdefgh"
MINUTES = dict.fromkeys(["core", *NAMES, "rare"], 10)


class Machine:
    """Stands for the runner. Each suite takes its usual time, multiplied by ``slowness``."""

    def __init__(self, root, slowness=1, failing=(), minutes=MINUTES):
        self.root, self.slowness, self.failing, self.minutes = root, slowness, failing, minutes
        self.now_s, self.ran = 0, []

    def install(self):
        return True

    def run(self, suite):
        seconds = self.minutes[suite.name] * 60 * self.slowness
        self.now_s += seconds
        self.ran.append(suite.name)
        return Result(suite.name not in self.failing, seconds, 0)

    def finish(self, has_passed):
        pass

    def carry_out(self, *names):
        named = [Suites.read(self.root).by_name[name] for name in names]
        return Run(self.root, named, lambda: self.now_s).carry_out(self)


def commit(root, *changed):
    for name in changed:
        (root / name).write_text("changed")
    for words in (
        ["add", "."],
        ["-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "--no-gpg-sign", "-qm", "a"],
    ):
        subprocess.run(["git", *words], cwd=root, check=True)


@pytest.fixture
def root(tmp_path):
    """A repository in which all suites have passed: ``rare`` first, and then the others from ``h`` to ``a``."""
    (tmp_path / ".ci").mkdir()
    tables = [f'[suites.{name}]\nmake = ["a"]\nguards = ["{name}"]\n' for name in MINUTES]
    (tmp_path / ".ci/suites.toml").write_text("".join(tables) + "rotates = false\n")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    inputs, first = Suites.read(tmp_path).hash_inputs(hash_files(tmp_path)), datetime(2020, 1, 1, tzinfo=UTC)
    ended = {name: first + timedelta(days) for days, name in enumerate(reversed(MINUTES))}
    write_record(tmp_path, {name: Pass(inputs[name], ended[name], 600, 600) for name in MINUTES})
    commit(tmp_path)
    return tmp_path


@pytest.mark.parametrize(
    ("changed", "slowness", "ran", "still_due"),
    [
        ("", 1, "hg", ""),
        ("", 0.5, "hgfed", ""),
        ("", 4, "", ""),
        ("a", 1, "ah", ""),
        ("abc", 1, "cba", ""),
        (NAMES, 1, "hgfe", "abcd"),
        (NAMES, 0.5, "hgfedcba", ""),
        (NAMES, 2, "h", "abcdefg"),
        ("a", 7, "", "a"),
    ],
)
def test_due_suites_run_until_60_minutes_and_others_until_35(root, changed, slowness, ran, still_due):
    if changed:
        commit(root, *changed)
    machine = Machine(root, slowness)
    assert machine.carry_out()
    assert machine.ran == ["core", *ran]
    assert list_due(root) == list(still_due)


def test_the_plan_comes_first_and_the_command_for_due_suites_last(root, capsys):
    commit(root, *NAMES)
    assert Machine(root).carry_out()
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines[:6]] == ["The", "core", "h", "g", "f", "Peers:"]
    assert lines[-2:] == ["Still due: a, b, c, d. Run them with:", ".ci/run a b c d"]


def test_a_suite_that_took_longer_than_recorded_displaces_a_later_one(root):
    machine = Machine(root, minutes=MINUTES | {"h": 14})
    assert machine.carry_out()
    assert machine.ran == ["core", "h"]


def test_recorded_passes_rotate(root):
    runs = [Machine(root) for _ in range(5)]
    assert all(machine.carry_out() for machine in runs)
    assert ["".join(machine.ran[1:]) for machine in runs[:4]] == ["hg", "fe", "dc", "ba"]
    assert "rare" not in runs[4].ran


def test_a_time_from_another_machine_is_judged_by_the_core_there(root):
    assert Machine(root, slowness=3).carry_out("core", "a")
    assert Machine(root).carry_out("core")
    commit(root, "a")
    machine = Machine(root, slowness=2)
    assert machine.carry_out()
    assert machine.ran == ["core", "a"]


def test_a_suite_without_a_pass_is_due_and_comes_first(root):
    write_record(root, {name: each for name, each in read_record(root).items() if name != "rare"})
    commit(root, "h")
    machine = Machine(root)
    assert machine.carry_out()
    assert machine.ran == ["core", "rare", "h"]


@pytest.mark.parametrize("failing", ["core", "b"])
def test_a_red_run_tries_all_due_suites_but_no_others_and_records_nothing(root, failing):
    commit(root, "a", "b")
    before, machine = (root / RECORD).read_text(), Machine(root, slowness=0.1, failing=[failing])
    assert not machine.carry_out()
    assert machine.ran == ["core", "b", "a"]
    assert (root / RECORD).read_text() == before


def test_the_last_line_names_a_failed_suite_that_is_not_due(root, capsys):
    assert not Machine(root, failing=["h"]).carry_out()
    assert capsys.readouterr().out.splitlines()[-1] == ".ci/run h"


def test_named_suites_run_whatever_they_take(root):
    machine = Machine(root, slowness=10)
    assert machine.carry_out("a", "rare")
    assert machine.ran == ["a", "rare"]


def test_a_change_during_the_run_is_not_recorded_as_tested(root, capsys):
    class Edited(Machine):
        def finish(self, has_passed):
            commit(root, "elsewhere")

    commit(root, "a")
    assert Edited(root).carry_out("a")
    assert "elsewhere has changed during the run" in capsys.readouterr().out
    assert list_due(root) == ["a"]
