"""Reads what a broker process prints."""

from __future__ import annotations

import re
import subprocess


def port_in(process: subprocess.Popen[str], pattern: str) -> int:
    """The port in the next line of the output that matches. The lines before it suggest commands."""
    assert process.stdout is not None
    assert process.stderr is not None
    for line in process.stdout:
        found = re.search(pattern, line)
        if found is not None:
            return int(found[1])
    raise AssertionError(f"no line matches {pattern}: {process.stderr.read()}")
