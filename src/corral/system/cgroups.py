"""The limits that a container or a systemd unit puts on this process, with cgroup v2 or v1."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

_MOUNT: Final = Path("/sys/fs/cgroup")
_MEMBERSHIPS: Final = Path("/proc/self/cgroup")


def cpu_limits() -> list[float]:
    """In cores."""
    quotas = _read("", "cpu.max") + _read("cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us")
    return [quota_us / period_us for quota_us, period_us in quotas if quota_us > 0]


def memory_limits() -> list[int]:
    """In bytes."""
    return [limit for (limit,) in _read("", "memory.max") + _read("memory", "memory.limit_in_bytes")]


def _read(controller: str, *files: str) -> list[list[int]]:
    """The numbers in some files, for the process's group and each one above it. In v2 the controller is empty."""
    group = _own_group(controller)
    limits = []
    for ancestor in (group, *group.parents):
        # Without a limit a file is missing or contains "max". A container may have its own group mounted as the root.
        with suppress(OSError, ValueError):
            texts = [(_MOUNT / controller / ancestor / file).read_text("ascii") for file in files]
            limits.append([int(word) for text in texts for word in text.strip().split(" ")])
    return limits


def _own_group(controller: str) -> PurePosixPath:
    with suppress(OSError, ValueError):
        for line in _MEMBERSHIPS.read_text("utf-8").splitlines():
            _, controllers, path = line.split(":", 2)
            if controller in controllers.split(","):
                return PurePosixPath(path.lstrip("/"))
    return PurePosixPath()
