"""Runs commands as named steps, shows their output, and keeps it for the end of a red run."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_ERROR = re.compile(r"E  |SUMMARY: |\S+\.py:\d+: \w")
_POLL_S = 0.1
_AT_ONCE = 2
"""Many steps use only one core, and the others do at their start and their end."""


class Step(NamedTuple):
    """A command, with a name that is also that of its log."""

    name: str
    command: Sequence[str]


def _list_process_tree(pid: int) -> list[int]:
    children = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(FileNotFoundError, ProcessLookupError):
            children += listing.read_text("ascii").split()
    return [pid, *(each for child in children for each in _list_process_tree(int(child)))]


def _terminate(pid: int) -> None:
    """Terminate a process and its descendants: make would end only its shell, and leave pytest running."""
    # All are listed first, because a process gets another parent when its own ends.
    for each in _list_process_tree(pid):
        with suppress(ProcessLookupError):
            os.kill(each, signal.SIGTERM)


class _Running:
    def __init__(self, step: Step, root: Path, logs: Path, environment: Mapping[str, str]) -> None:
        self.name = step.name
        self.began = time.monotonic()
        # Not a pipe, whose end would also wait for a server that a failed test has left running.
        with (logs / step.name).open("wb") as log:
            self.process = subprocess.Popen(
                step.command, cwd=root, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self._output = (logs / step.name).open("rb")
        self._rest = b""

    def has_ended(self) -> bool:
        """Print the new lines, each after the step's name, and return whether they were the last."""
        has_ended = self.process.poll() is not None
        *lines, self._rest = (self._rest + self._output.read()).split(b"\n")
        if has_ended:
            lines += [self._rest] if self._rest else []
            self._output.close()
        sys.stdout.write("".join(f"[{self.name}] {line.decode(errors='replace')}\n" for line in lines))
        return has_ended


class Steps:
    """The steps of one run."""

    def __init__(self, root: Path, logs: Path) -> None:
        self._root = root
        self._logs = logs
        self._failed: list[str] = []

    def run(self, steps: Iterable[Step], environment: Mapping[str, str]) -> bool:
        """Run steps side by side, and return whether all have passed. A failure ends no other step."""
        waiting, failed_before = list(steps), len(self._failed)
        running: list[_Running] = []
        try:
            while waiting or running:
                while waiting and len(running) < _AT_ONCE:
                    running.append(_Running(waiting.pop(0), self._root, self._logs, environment))
                time.sleep(_POLL_S)
                for step in [each for each in running if each.has_ended()]:
                    running.remove(step)
                    if step.process.returncode:
                        self._failed.append(step.name)
                    result = "FAILED" if step.process.returncode else "passed"
                    print(f"[{step.name}] {result} after {time.monotonic() - step.began:.0f} s")
        except SystemExit:
            for step in running:
                _terminate(step.process.pid)
            raise
        finally:
            # Ctrl-C has reached the steps, too, and they stop their servers.
            for step in running:
                step.process.wait()
        return len(self._failed) == failed_before

    def print_errors(self) -> None:
        """Repeat what has failed: the steps' lines are mixed, and a viewer may show only the last ones."""
        for name in self._failed:
            lines = (self._logs / name).read_text("utf-8", "replace").splitlines()
            print(f"\nThe errors and the last lines of {name}:")
            for line in [*list(filter(_ERROR.match, lines))[:20], *lines[-15:]]:
                print(line[:200])
