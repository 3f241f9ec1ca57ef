"""Owns the demo's directory and process group, and removes both when its standard input closes.

That also happens when the demo is killed. It runs as a script, without importing Corral, so that it starts at once.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

_ATTEMPTS: Final = 50
_PAUSE_S: Final = 0.1


def main() -> None:
    """Print the directory and the process group as JSON, and wait."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    # The group needs a leader other than this process. Until it is reaped, no other group can get its id.
    leader = subprocess.Popen([sys.executable, "-I", "-S", "-c", "open(0).read()"], process_group=0)
    directory = tempfile.mkdtemp(prefix="corral-demo-")
    try:
        os.write(sys.stdout.fileno(), json.dumps([directory, leader.pid]).encode() + b"\n")
        sys.stdin.read()
    finally:
        _remove(leader, directory)


def _remove(leader: subprocess.Popen[bytes], directory: str) -> None:
    try:
        os.killpg(leader.pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        # macOS refuses to signal a group that has only zombies.
        leader.kill()
    leader.wait()
    for _ in range(_ATTEMPTS):
        shutil.rmtree(directory, ignore_errors=True)
        # A killed process may still finish the system call that creates a file.
        time.sleep(_PAUSE_S)
        if not Path(directory).exists():
            return
    sys.exit(f"corral demo cannot remove {directory}")


if __name__ == "__main__":
    main()
