"""Runs ``corral shell`` as a process."""

from __future__ import annotations

import subprocess
import sys
from typing import Final

PATIENCE_S: Final = 90.0
SHELL: Final = (sys.executable, "-m", "corral", "shell", "-waitforconnection")
"""Without the option, the shell waits only 5 s for its first connection."""


def corral_shell(*arguments: str, script: str | bytes = "") -> subprocess.CompletedProcess[bytes]:
    """Runs the shell to its end."""
    return subprocess.run(
        [*SHELL, *arguments],
        input=script if isinstance(script, bytes) else script.encode(),
        capture_output=True,
        timeout=PATIENCE_S,
        check=False,
    )
