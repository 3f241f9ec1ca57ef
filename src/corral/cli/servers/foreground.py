"""What programs in the foreground share: the log on standard error, and how users type the command."""

import logging
import os
import sys
from pathlib import Path
from typing import Final

LEVELS: Final = ("debug", "info", "warning", "error")


class OneLineFormatter(logging.Formatter):
    """Writes each event on one line, also one with a traceback: line ends become ``\\n``."""

    def __init__(self) -> None:
        super().__init__("%(asctime)s %(levelname)s %(name)s: %(message)s")

    def format(self, record: logging.LogRecord) -> str:
        """Format a record as one line."""
        return super().format(record).replace("\r", "\\r").replace("\n", "\\n")


def log_to_stderr(level: str) -> None:
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(OneLineFormatter())
    logging.basicConfig(level=level.upper(), handlers=[handler])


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
