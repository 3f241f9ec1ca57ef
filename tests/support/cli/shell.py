"""Runs ``corral shell`` as a process."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass

PATIENCE_S: Final = 90.0


def corral_shell(*arguments: str, script: str | bytes = "") -> subprocess.CompletedProcess[bytes]:
    """Runs the shell to its end."""
    return subprocess.run(
        [sys.executable, "-m", "corral", "shell", *arguments],
        input=script if isinstance(script, bytes) else script.encode(),
        capture_output=True,
        timeout=PATIENCE_S,
        check=False,
    )
