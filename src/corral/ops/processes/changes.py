"""Whether a program in the background runs with the present state of its files, or needs a restart for that."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from corral import version
from corral.system.settings.errors import ConfigError
from corral.system.settings.sources import entries_of_file

if TYPE_CHECKING:
    from corral.ops.processes.pidfile import PidFile


def current_start_ns(pid_file: PidFile, configuration: Path) -> int | None:
    """When the process was started; None if that is not known, or if a file has changed since.

    The files are Corral itself, the configuration, and those that it names, such as key stores.
    """
    with suppress(OSError, ConfigError):
        started_ns = pid_file.path.stat().st_mtime_ns
        named = [entry.text.strip() for entry in entries_of_file(configuration)]
        files = [version.__file__, str(configuration), *filter(os.path.isfile, named)]
        # Unlike mtime, ctime also shows a copy that keeps the date. A link may have been given a new target.
        if all(max(Path(file).stat().st_ctime_ns, os.lstat(file).st_ctime_ns) < started_ns for file in files):
            return started_ns
    return None
