"""What programs in the foreground share: how users type the command, and where the console is."""

import os
import shlex
import sys
from pathlib import Path


def own_command() -> str:
    """What a user types to run ``corral`` as this process does: its name if the shell finds it, else its path."""
    installed = Path(sys.executable).parent / "corral"
    if not installed.exists():
        return f"{shlex.quote(sys.executable)} -m corral"
    on_path = (Path(directory, "corral") for directory in os.get_exec_path())
    found = next((path for path in on_path if path.exists()), None)
    if found is not None and found.samefile(installed):
        return "corral"
    here = Path.cwd()
    return shlex.quote(str(installed.relative_to(here) if installed.is_relative_to(here) else installed))


def announce_console(url: str) -> None:
    """Say where the console is."""
    print(f"The console is ready in the browser: {url}", flush=True)


def announce_registry(url: str) -> None:
    """Say where the schema registry is."""
    print(f"The schema registry is ready at {url}", flush=True)
