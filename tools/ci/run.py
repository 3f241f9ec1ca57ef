"""One run: its plan, its suites in turn, its summary, and the record of its passes."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path

from tools.ci.checkout import has_history, hash_files, list_uncommitted
from tools.ci.plan import SUITE_LIMIT_S, Planned, Planner
from tools.ci.record import RECORD, Pass, read_record, write_record
from tools.ci.runner import Result, Runner
from tools.ci.suites import CORE, Suite, Suites

_INSTALL_S = 200
"""The installation of Corral and its tools. Only the first plan needs this guess."""


def list_due(root: Path) -> list[str]:
    """List the suites whose inputs have changed since their last recorded pass."""
    suites = Suites.read(root)
    planner = Planner(read_record(root), suites.hash_inputs(hash_files(root)))
    return [name for name, suite in suites.by_name.items() if planner.is_due(suite)]


def _find_why_not_recorded(root: Path) -> str | None:
    if not has_history(root):
        return "this copy lacks Git's history"
    return next((f"{path} is not committed" for path in list_uncommitted(root) if path != RECORD), None)


def _minutes(seconds: float) -> str:
    return f"{round(seconds) // 60}:{round(seconds) % 60:02}"


class Run:
    """A run of the named suites, or a plain run if there are none."""

    def __init__(self, root: Path, named: Sequence[Suite], clock: Callable[[], float] = time.monotonic) -> None:
        self._root = root
        self._named = named
        self._clock = clock
        self._began = clock()
        self._suites = Suites.read(root)
        self._hashes = self._hash_files()
        self._why_not_recorded = _find_why_not_recorded(root)
        self._planner = Planner(read_record(root), self._suites.hash_inputs(self._hashes))
        self._results: dict[str, Result] = {}
        self._ended: dict[str, datetime] = {}

    def carry_out(self, runner: Runner) -> bool:
        """Run the suites, and return whether all have passed."""
        has_passed = False
        plan = self._make_plan(0 if (self._root / ".venv/.ready").exists() else _INSTALL_S)
        self._print_plan("The plan", plan)
        if self._why_not_recorded:
            print(f"No pass will be recorded, because {self._why_not_recorded}.")
        try:
            if runner.install():
                self._run_suites(runner, plan)
                has_passed = self._is_green()
        finally:
            runner.finish(has_passed)
            self._print_results()
        print(self._record_passes() if has_passed else "FAILED. Nothing is recorded.")
        self._print_what_is_left()
        return has_passed

    def _run_suites(self, runner: Runner, plan: list[Planned]) -> None:
        while plan:
            suite, *rest = (each.suite for each in plan)
            print(f"\n=== {suite.name}, {_minutes(self._clock() - self._began)} after the start")
            self._results[suite.name] = runner.run(suite)
            self._ended[suite.name] = datetime.now(UTC)
            # The time that has passed and the speed of the core are now known better.
            plan = self._make_plan()
            if [each.suite for each in plan] != rest:
                self._print_plan("The rest of the plan has changed", plan)

    def _is_green(self) -> bool:
        return all(result.has_passed for result in self._results.values())

    def _make_plan(self, install_s: float = 0) -> list[Planned]:
        installed = {path.name for path in self._root.glob(".peers/*")}
        core_s = self._results[CORE].seconds if CORE in self._results else None
        left = [each for each in self._named or self._suites.by_name.values() if each.name not in self._results]
        if self._named:
            return [Planned(each, "named", self._planner.estimate_s(each, installed, core_s)) for each in left]
        # A red run still shows all that the change has broken, but is not filled.
        left = [each for each in left if self._is_green() or self._planner.is_due(each)]
        return self._planner.choose(left, self._clock() - self._began + install_s, installed, core_s)

    def _print_plan(self, title: str, plan: Sequence[Planned]) -> None:
        print(f"{title}; at most about {_minutes(sum(each.seconds for each in plan))} minutes of suites:")
        for suite, reason, seconds in plan:
            print(f"  {suite.name:20} {_minutes(seconds):>6}  {reason}")
        print(f"Peers: {', '.join(sorted({peer for each in plan for peer in each.suite.peers})) or 'none'}")

    def _print_results(self) -> None:
        print(f"\n{'suite':20} {'result':6} {'peers':>6} {'checks':>6}")
        for name, (has_passed, seconds, peers_seconds) in self._results.items():
            result = "passed" if has_passed else "FAILED"
            advice = f"  longer than {_minutes(SUITE_LIMIT_S)}: split it" if seconds > SUITE_LIMIT_S else ""
            print(f"{name:20} {result:6} {_minutes(peers_seconds):>6} {_minutes(seconds):>6}{advice}")
        print(f"The run took {_minutes(self._clock() - self._began)} minutes.")

    def _print_what_is_left(self) -> None:
        # After a change of shared code, a suite can fail without being due.
        failed = [name for name, result in self._results.items() if not result.has_passed]
        due = [name for name in list_due(self._root) if name not in failed]
        for title, names in (("Still due", due), ("Failed", failed)):
            if names:
                print(f"{title}: {', '.join(names)}. Run them with:\n.ci/run {' '.join(names)}")
        if not due and not failed:
            print("No suite is due.")

    def _hash_files(self) -> dict[str, str]:
        return {path: content for path, content in hash_files(self._root).items() if path != RECORD}

    def _record_passes(self) -> str:
        """Record the passes if they are those of a commit, and return a sentence that says what was done."""
        if self._why_not_recorded:
            return f"Passed. Nothing is recorded, because {self._why_not_recorded}."
        if changed := self._hash_files().items() ^ self._hashes.items():
            return f"Passed. Nothing is recorded, because {min(changed)[0]} has changed during the run."
        # Another run may have added passes meanwhile.
        passes = {name: each for name, each in read_record(self._root).items() if name in self._suites.by_name}
        core = self._results.get(CORE) or passes.get(CORE)
        for name, result in self._results.items():
            core_s = round(core.seconds) if core else 0
            passes[name] = Pass(self._planner.inputs[name], self._ended[name], round(result.seconds), core_s)
        write_record(self._root, passes)
        return f"Passed. Commit {RECORD}."
