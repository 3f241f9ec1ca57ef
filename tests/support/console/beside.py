"""A coordination server in a process of its own, with the console that it starts."""

from __future__ import annotations

import re
import subprocess
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_PLACES = re.compile(r"clients(?: with TLS)? on (\S+?:\d+)|in the browser: (\S+)")


class ServedBeside(NamedTuple):
    address: str
    """Of the server."""
    url: str
    """Of the console."""
    process: subprocess.Popen[str]


@contextmanager
def server_with_console(directory: Path, *lines: str, port: str = "clientPort") -> Iterator[ServedBeside]:
    """Run ``corral server`` with these lines in its file."""
    file = directory / "zoo.cfg"
    own = [f"dataDir={directory / 'data'}", f"{port}=0", f"{port}Address=127.0.0.1", "console.port=0"]
    file.write_text("\n".join([*own, *lines]))
    command = [sys.executable, "-m", "corral", "server", str(file), "--log-level", "warning"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            address = url = ""
            while not (address and url):
                line = process.stdout.readline()
                assert line, "the server has ended"
                if match := _PLACES.search(line):
                    address, url = match[1] or address, match[2] or url
            yield ServedBeside(address, url, process)
        finally:
            process.terminate()
            process.wait(30)
