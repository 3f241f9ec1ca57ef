"""Installs what suites need, and runs them."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tools.ci.steps import Step, Steps
from tools.ci.suites import Suite

_SETTINGS = {
    # A missing C extension, a missing peer and a skip that is not listed fail the run: see tests/ci_rules.py.
    "CI": "true",
    "CORRAL_REQUIRE_NATIVE": "1",
    # pip would compile thousands of modules that no test imports. Python compiles the others once.
    "PIP_COMPILE": "0",
    "PYTHONDONTWRITEBYTECODE": "",
    # NumPy's threads spin after each import.
    "OPENBLAS_NUM_THREADS": "1",
}
_NOT_INHERITED = re.compile(r"(CORRAL|ENSEMBLE|PYTEST)_.*|.*_SEEDS|(GNU)?MAKEFLAGS|PYTHONPATH")
"""These can choose fewer tests or another program, and such a pass must not be recorded."""
_MEMORY_BYTES = 8 << 30
_ALONE_MAX = 8
"""More failures than these have a common cause, and need no second run."""


class Result(NamedTuple):
    """How a suite has ended."""

    has_passed: bool
    seconds: float
    peers_seconds: float


def _make_memory_directory() -> Path | None:
    """The tests start dozens of database servers, each with over 100 MB of files that it syncs."""
    if os.access("/dev/shm", os.W_OK) and shutil.disk_usage("/dev/shm").free >= _MEMORY_BYTES:
        return Path(tempfile.mkdtemp(prefix="corral-", dir="/dev/shm"))
    return None


class Runner:
    """Runs the suites of one run, and keeps the files of those that fail."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._files = Path(tempfile.mkdtemp(prefix="corral-"))
        self._logs = self._files / "logs"
        self._logs.mkdir()
        self._steps = Steps(root, self._logs)
        self._memory: list[Path] = []
        self._alone: list[str] = []
        self._directories = 0
        inherited = {name: value for name, value in os.environ.items() if not _NOT_INHERITED.fullmatch(name)}
        # Debug information takes a third of the compiler's time. CFLAGS would replace Python's flags.
        own = {"CPPFLAGS": f"{inherited.get('CPPFLAGS', '')} -g0", "PYTHON": sys.executable}
        self._environment = inherited | _SETTINGS | own

    def install(self) -> bool:
        """Install Corral, its tools, and the packages that every suite needs. Return whether that worked."""
        host = [Step("host", ["tools/peers.sh", "--host"])]
        return self._steps.run(host, self._environment) and self._steps.run(
            [
                Step("install", ["make", ".venv/.ready"]),
                Step("compile", [sys.executable, "-m", "compileall", "-q", "src"]),
            ],
            self._environment,
        )

    def run(self, suite: Suite) -> Result:
        """Install a suite's peers, and run its targets and its tests."""
        began = time.monotonic()
        install = [Step(f"{suite.name}.peers", ["tools/peers.sh", *suite.peers])] if suite.peers else []
        has_peers = self._steps.run(install, self._environment)
        installed = time.monotonic()
        if not has_peers:
            return Result(False, 0, installed - began)

        memory, failed = _make_memory_directory(), self._logs / f"{suite.name}.failed"
        self._memory += [memory] if memory else []
        own = {"CORRAL_PEERS": str(self._link_peers(suite)), "CORRAL_DATABASE_FILES": str(memory or "")}
        targets: dict[str, list[str]] = {target: [] for target in suite.make}
        if suite.tests:
            targets["slow"] = [f"--suite={suite.name}", f"--failed-to={failed}", "--durations=10"]
        files = {target: self._name_directory() for target in targets}
        steps = [
            Step(f"{suite.name}.{target}", _make(target, f"--basetemp={files[target]}", "--folder-times", *options))
            for target, options in targets.items()
        ]
        has_passed = self._steps.run(steps, self._environment | own)
        result = Result(has_passed, time.monotonic() - installed, installed - began)

        if has_passed:
            for directory in filter(None, (*files.values(), memory)):
                shutil.rmtree(directory, ignore_errors=True)
        else:
            self._run_alone(failed, self._environment | own)
        return result

    def finish(self, has_passed: bool) -> None:
        """Delete the files of a run that has passed. Otherwise repeat the errors, and say where the files are."""
        if has_passed:
            shutil.rmtree(self._files, ignore_errors=True)
            return
        self._steps.print_errors()
        print("", *self._alone, sep="\n")
        for directory in self._memory:
            with suppress(OSError):  # It stays unless it is empty.
                directory.rmdir()
        kept = " and ".join(str(path) for path in (self._files, *self._memory) if path.exists())
        print(f"Kept: the steps' output in {self._logs}, the tests' files in {kept}")

    def _name_directory(self) -> Path:
        """With its default directory, pytest would delete the files of other steps. A socket's path must be short."""
        self._directories += 1
        return self._files / str(self._directories)

    def _link_peers(self, suite: Suite) -> Path:
        """Show the tests only the declared peers. One that is installed by chance would be missing on a new machine."""
        links = self._root / ".peers" / "suites" / suite.name
        shutil.rmtree(links, ignore_errors=True)
        links.mkdir(parents=True)
        for peer in suite.peers:
            (links / peer).symlink_to(Path("..", "..", peer))
        return links

    def _run_alone(self, failed: Path, environment: Mapping[str, str]) -> None:
        """The suite stays red, but the reader sees whether a failure is rare."""
        tests = failed.read_text("utf-8").splitlines() if failed.exists() else []
        for test in tests[: _ALONE_MAX - len(self._alone)]:
            command = [".venv/bin/pytest", "-m", "", "--timeout=300", f"--basetemp={self._name_directory()}", test]
            has_passed = self._steps.run([Step(f"alone-{len(self._alone) + 1}", command)], environment)
            self._alone.append(f"{test}: FAILED in its suite, {'passed' if has_passed else 'FAILED'} alone")


def _make(target: str, *pytest_options: str) -> list[str]:
    return ["make", target, f"ARGS={shlex.join(pytest_options)}"]
