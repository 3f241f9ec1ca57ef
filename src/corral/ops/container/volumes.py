"""Finds the data directory among those that the different images use."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.ops.errors import OpsError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

ROOT = Path("/")
"""The container's file system."""
BROKER_DATA: Final = {
    "var/lib/kafka/data": (),
    "bitnami/kafka/data": ("bitnami", "bitnami/kafka"),
    "tmp/kafka-logs": (),
    "tmp/kraft-combined-logs": (),
    "kafka/kafka-logs": ("kafka",),
}
"""Each directory, this image's own first, and the mount points above it that ask for it."""
SERVER_DATA: Final = {
    "data": (),
    "var/lib/zookeeper/data": ("var/lib/zookeeper",),
    "bitnami/zookeeper/data": ("bitnami", "bitnami/zookeeper"),
}
SERVER_LOGS: Final = {"datalog": (), "var/lib/zookeeper/log": ("var/lib/zookeeper",)}


def path_of(name: str) -> Path:
    """A path in the container."""
    return ROOT / name.lstrip("/")


def choose_directory(candidates: Mapping[str, Sequence[str]], variable: str) -> Path:
    """The directory that has data, else the one that is mounted, else the first. Raises OpsError if in doubt."""
    paths = [path_of(name) for name in candidates]
    # wurstmeister's image appends the name of the container's host.
    named = [found for path in paths for found in path.parent.glob(f"{path.name}-*") if path.name == "kafka-logs"]
    used = [path for path in (*paths, *named) if _has_data(path)]
    # The first directory is always a volume, because the image declares it.
    mounted = [
        path_of(name)
        for name, parents in list(candidates.items())[1:]
        if any(os.path.ismount(path_of(point)) for point in (name, *parents))
    ]
    choice = used or mounted or paths[:1]
    if len(choice) > 1:
        state = "have data" if used else "are mounted"
        raise OpsError(f"both {choice[0]} and {choice[1]} {state}; name the right one in {variable}")
    return choice[0]


def _has_data(directory: Path) -> bool:
    try:
        return any(entry.name != "lost+found" and not entry.name.startswith(".") for entry in directory.iterdir())
    except (FileNotFoundError, NotADirectoryError):
        return False
    except PermissionError:
        # It belongs to another image's user. It must not count as empty.
        return True


def check_writable(directory: Path) -> None:
    """Raise OpsError unless this user can write to the directory, or create it."""
    existing = next(path for path in (directory, *directory.absolute().parents) if os.access(path, os.F_OK))
    if not os.access(existing, os.W_OK):
        raise OpsError(
            f"user {os.getuid()} cannot write to {directory}; mount a volume there that belongs to this user, or run"
            f" the container as user {existing.stat().st_uid}"
        )
