"""The demo's child processes and temporary directory. None of them outlives the demo, however it ends."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self, TypeVar

from corral.ops.demo import guardian
from corral.ops.errors import OpsError
from corral.system.backoff import Backoff
from corral.system.child_python import python_command
from corral.system.timeouts import SCALE_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

T = TypeVar("T")

_START_S: Final = 180.0
_POLL_S: Final = 0.05
_LOG_LINES: Final = 12


class Child:
    """A process whose output goes to a file."""

    def __init__(self, name: str, process: subprocess.Popen[bytes], log: Path) -> None:
        self.name = name
        self.process = process
        self._log = log

    def failure(self, what: str = "") -> OpsError:
        """The error for a process that has ended or hangs. It quotes the log, which is about to be deleted."""
        lines = self._log.read_text(errors="replace").splitlines()[-_LOG_LINES:]
        what = what or f"has ended with status {self.process.returncode}"
        return OpsError("\n    ".join([f"the demo's {self.name} {what}" + (":" if lines else ""), *lines]))

    def wait_for(self, condition: Callable[[], T | None]) -> T:
        """The first true result of a condition. Raises OpsError if the process ends before, or takes too long."""
        backoff = Backoff.up_to(_POLL_S, timeout_s=_START_S)
        while True:
            has_ended = self.process.poll() is not None
            if result := condition():
                return result
            if has_ended:
                raise self.failure()
            if backoff.expired:
                raise self.failure(f"is not ready after {_START_S:.0f} s")
            time.sleep(backoff.next())

    def wait_for_output(self, pattern: str) -> str:
        """The first group of a regular expression, once the process has printed it. Raises OpsError."""
        return self.wait_for(lambda: re.search(pattern, self._log.read_text(errors="replace")))[1]


class Children:
    """Starts processes in a group that the guardian kills at the end. Their data is of no value, so none is asked."""

    directory: Path

    def __enter__(self) -> Self:
        self._children: list[Child] = []
        # In a group of its own, it survives a signal to the terminal's foreground group.
        self._guardian = subprocess.Popen(
            python_command("-I", "-S", guardian.__file__),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            process_group=0,
        )
        assert self._guardian.stdout is not None
        if not (line := self._guardian.stdout.readline()):
            self._guardian.communicate()
            raise OpsError("the demo cannot create its temporary directory; set TMPDIR to a writable one")
        directory, self._group = json.loads(line)
        self.directory = Path(directory)
        return self

    def __exit__(self, *_: object) -> None:
        self._guardian.communicate()
        for child in self._children:
            child.process.kill()
            child.process.wait()

    def start(self, name: str, *command: str | Path, environment: Mapping[str, str] | None = None) -> Child:
        """Start a program. Raises OpsError."""
        log = self.directory / f"{name.replace(' ', '-')}.log"
        # The user's settings for other clusters, such as CORRAL_COMMAND_CONFIG or KAFKA_OPTS, must not apply.
        inherited = {
            key: value
            for key, value in os.environ.items()
            if key == SCALE_VARIABLE or not key.startswith(("CORRAL_", "KAFKA_", "OTEL_"))
        }
        with log.open("wb") as output:
            try:
                process = subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env={**inherited, "TMPDIR": str(self.directory), "PYTHONUNBUFFERED": "1", **(environment or {})},
                    process_group=self._group,
                )
            except OSError as error:
                raise OpsError(f"the demo cannot start {command[0]}: {error.strerror}") from None
        self._children.append(Child(name, process, log))
        return self._children[-1]

    def start_corral(self, name: str, *arguments: str | Path) -> Child:
        """Start a command of this installation."""
        return self.start(name, *python_command("-m", "corral"), *arguments)
