"""Runs commands in one child process whose memory is capped, so that an input without a limit fails its test."""

from __future__ import annotations

import json
import os
import resource
import shlex
import subprocess
import sys
import tempfile
import traceback
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MEMORY_BYTES = 1 << 30


class Outcome(NamedTuple):
    status: int
    output: str
    """Standard output and standard error."""


def cap_memory() -> None:
    # Unlike RLIMIT_AS, this does not count address space that allocators only reserve. Sanitizers reserve terabytes.
    if "asan" not in os.environ.get("LD_PRELOAD", "") and "tsan" not in os.environ.get("LD_PRELOAD", ""):
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))


@contextmanager
def capped_commands(directory: Path) -> Iterator[Callable[[str], Outcome]]:
    """A function that runs ``corral LINE`` in a directory. The line may end with ``< FILE``."""
    command = [sys.executable, "-m", __name__, str(directory)]
    with subprocess.Popen(command, cwd=REPOSITORY, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:

        def run(line: str) -> Outcome:
            print(line, file=child.stdin, flush=True)
            return Outcome(*json.loads(child.stdout.readline()))

        try:
            yield run
        finally:
            child.kill()


def _serve(directory: str) -> None:
    import click

    from corral.cli.main import corral

    for name in corral.list_commands(click.Context(corral)):
        corral.get_command(click.Context(corral), name)
    os.chdir(directory)
    for line in sys.stdin:
        words, _, source = line.strip().partition(" < ")
        with tempfile.TemporaryFile("w+", errors="replace") as output:
            if (pid := os.fork()) == 0:
                _run(corral, shlex.split(words), Path(source or os.devnull), output.fileno())
            status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            output.seek(0)
            print(json.dumps([status, output.read(1 << 20)]), flush=True)


def _run(corral: Callable[..., None], words: list[str], source: Path, output: int) -> None:
    status = 1
    try:
        cap_memory()
        sys.stdin = source.open()
        os.dup2(output, 1)
        os.dup2(output, 2)
        corral(words, prog_name="corral")
    except SystemExit as end:
        status = end.code or 0
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        os._exit(status)


if __name__ == "__main__":
    _serve(sys.argv[1])
