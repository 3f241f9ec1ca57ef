"""Runs ``corral move run`` until a block ends."""

from __future__ import annotations

import subprocess
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING

from corral.testing import Broker
from tests.support.move.commands import LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def following(brokers: tuple[Broker, Broker], name: str, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """A run that follows, as a process. The test may kill it."""
    source, target = brokers
    ends = ["--from", source.address, "--to", target.address, "--name", name, "--topic", f"{name}*"]
    command = [sys.executable, "-m", "corral", "move", "run", *ends, "--refresh", "0.3", *options]
    process = subprocess.Popen(command)
    try:
        yield process
        if process.poll() is None:
            process.terminate()
            assert process.wait(LIMIT_S) == 0
    finally:
        process.kill()
        process.wait()
