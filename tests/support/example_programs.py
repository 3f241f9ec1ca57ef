"""Runs the programs in examples/."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import threading
from queue import Empty, Queue
from typing import TYPE_CHECKING

from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from types import TracebackType
    from typing import Self


EXAMPLES = REPOSITORY / "examples"
PATIENCE_S = 90.0


class Program:
    """An example that runs in a process of its own, until the ``with`` block ends."""

    def __init__(self, *command: str) -> None:
        # A host name: the module that looks it up imports others, which an example of the same name would hide.
        name, *arguments = (each.replace("127.0.0.1", "localhost") for each in command)
        self.process = subprocess.Popen(
            [sys.executable, str(EXAMPLES / name), *arguments], stdout=subprocess.PIPE, text=True
        )
        self._lines: Queue[str | None] = Queue()
        """What it printed; None is its end."""
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()

    def find(self, pattern: str) -> re.Match[str]:
        """Wait for a line that matches, and pass over those before."""
        passed: list[str] = []
        while True:
            try:
                line = self._lines.get(timeout=PATIENCE_S)
            except Empty:
                line = None
            assert line is not None, f"no line matches {pattern!r}; there were {passed}"
            if match := re.fullmatch(pattern, line):
                return match
            passed.append(line)

    def next_line(self) -> str | None:
        """The next line that it has printed by now."""
        return None if self._lines.empty() else self._lines.get()

    def end(self) -> list[str]:
        """Wait for its end, and return the rest of what it printed."""
        assert self.process.wait(PATIENCE_S) == 0
        rest = []
        while (line := self._lines.get(timeout=PATIENCE_S)) is not None:
            rest.append(line)
        return rest

    def stop(self) -> None:
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(PATIENCE_S) == 0

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self._reader.join(PATIENCE_S)
        assert self.process.stdout is not None
        self.process.stdout.close()
