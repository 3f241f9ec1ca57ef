"""Archives of the classes that programs on the JVM load: with one, a program starts in half the time.

The JVM itself writes an archive when a program ends, and finds out whether it fits: one of other jars or of another JVM
is not used.
"""

from __future__ import annotations

import fcntl
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NAME = "classes.jsa"
SILENT = "-Xlog:cds*=off"
"""What does not fit is no reason to print anything among a program's own output."""


def options(jars: Path) -> list[str]:
    """Of a JVM that runs a program from these jars, which must come first in its class path."""
    archive = jars / NAME
    if archive.exists():
        return [f"-XX:SharedArchiveFile={archive}", SILENT]
    return []


@contextmanager
def missing(jars: Path) -> Iterator[list[str]]:
    """The options of a JVM that is to write the archive of these jars; none if it is there.

    No directory may be in the class path of that JVM, and it must end by itself or on SIGTERM.
    """
    archive, unfinished = jars / NAME, jars / f"{NAME}.new"
    with (jars / f"{NAME}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # processes that run tests at the same time need it only once
        if archive.exists():
            yield []
            return
        unfinished.unlink(missing_ok=True)
        yield [f"-XX:ArchiveClassesAtExit={unfinished}", SILENT]
        unfinished.replace(archive)
