"""Prints results and messages, as lines or as JSON."""

from __future__ import annotations

import json
import sys
from typing import Any, TextIO


class Output:
    """The two streams of a shell. By default, those that the process has when something is printed."""

    def __init__(self, *, as_json: bool = False, out: TextIO | None = None, err: TextIO | None = None) -> None:
        self.as_json = as_json
        self._out = out
        self._err = err

    def result(self, value: Any, *lines: str) -> None:
        """Print a result to standard output: the lines, or ``value`` as one line of JSON.

        Without lines, only ``--json`` prints something. A command with many results calls this for each, so that
        they are printed as soon as they are found.
        """
        if self.as_json:
            self._write(json.dumps(value, ensure_ascii=False) + "\n")
        elif lines:
            self._write("".join(f"{line}\n" for line in lines))

    def done(self, value: Any, message: str) -> None:
        """Print what has been done: a message to standard error, or ``value`` as one line of JSON to standard
        output."""
        if self.as_json:
            self.result(value)
        else:
            self.message(message)

    def error(self, text: str, hint: str = "") -> None:
        """Print what went wrong to standard error: text, or a JSON object with ``error`` and perhaps ``hint``."""
        if self.as_json:
            self.message(json.dumps({"error": text} | ({"hint": hint} if hint else {}), ensure_ascii=False))
        else:
            self.message(f"{text} ({hint})" if hint else text)

    def message(self, text: str) -> None:
        """Print a message to standard error. It is never part of a result."""
        stream = self._err or sys.stderr
        stream.write(f"{text}\n")
        stream.flush()

    def flush(self) -> None:
        """Flush the results."""
        (self._out or sys.stdout).flush()

    def _write(self, text: str) -> None:
        (self._out or sys.stdout).write(text)
