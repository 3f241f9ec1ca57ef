"""Compiles the Go clients of the tests."""

from __future__ import annotations

import fcntl
import os
import subprocess
from pathlib import Path

from tests.support.interop.peers import GO_MODULES

_QUICKLY = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
"""Go compiles its standard library, too. Optimizing takes far longer than these programs run."""


def build_go(source: Path, program: Path) -> None:
    """``source`` is the directory of a main package."""
    settings = {"GOMODCACHE": str(GO_MODULES), "GOFLAGS": "-mod=readonly", "GOPROXY": "off", "GOGC": "400"}
    # Two builds at once would both compile the standard library. The second finds it in Go's cache.
    with (GO_MODULES.parent / "go-build.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(
            ["go", "build", *_QUICKLY, "-o", program, "."], cwd=source, env=os.environ | settings, check=True
        )
