"""Where commands keep what a user wants to see again, by the XDG Base Directory Specification."""

from __future__ import annotations

import os
from pathlib import Path


def state_directory() -> Path:
    """Corral's directory for this user. It may not exist. Raises RuntimeError if the user has no home directory."""
    state = Path(os.environ.get("XDG_STATE_HOME", ""))
    # A relative path in that variable must be ignored.
    return (state if state.is_absolute() else Path.home() / ".local" / "state") / "corral"
