"""What programs in the foreground share: the log on standard error, and how users type the command."""

import os
import sys
from pathlib import Path

from corral.system.log_lines import OneLineFormatter, log_to_stderr

__all__ = ["OneLineFormatter", "announce_console", "log_to_stderr", "own_command"]


def own_command() -> str:
    """What a user types to run ``corral`` as this process does: its name if the shell finds it, else its path."""
    installed = Path(sys.executable).parent / "corral"
    if not installed.exists():
        return f"{sys.executable} -m corral"
    on_path = (Path(directory, "corral") for directory in os.get_exec_path())
    found = next((path for path in on_path if path.exists()), None)
    if found is not None and found.samefile(installed):
        return "corral"
    here = Path.cwd()
    return str(installed.relative_to(here) if installed.is_relative_to(here) else installed)


def announce_console(url: str) -> None:
    """Say where the console is."""
    print(f"The console is ready in the browser: {url}", flush=True)
