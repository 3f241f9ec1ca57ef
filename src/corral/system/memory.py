"""How much memory this process may use."""

from __future__ import annotations

import os
import resource
from contextlib import suppress
from pathlib import Path
from typing import Final

_CGROUP_LIMITS: Final = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))
"""Where a container sees its limit, with cgroup v2 and v1."""


def memory_limit_bytes() -> int:
    """The smallest of physical memory, the container's limit, and ``ulimit -v``."""
    limits = [os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")]
    address_space, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_space != resource.RLIM_INFINITY:
        limits.append(address_space)
    for path in _CGROUP_LIMITS:
        # Without a limit the file is missing or contains "max".
        with suppress(OSError, ValueError):
            limits.append(int(path.read_text("ascii")))
    return min(limits)
