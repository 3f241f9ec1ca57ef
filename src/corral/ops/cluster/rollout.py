"""Remembers which members an unfinished rolling restart has reached, so that the same command can continue it."""

from __future__ import annotations

import hashlib
import json
import os
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import replace_file
from corral.system.errors import DiskError
from corral.system.user_state import state_directory

if TYPE_CHECKING:
    from pathlib import Path

    from corral.ops.cluster.members import Health, Member
    from corral.ops.reporter import Reporter

_KEPT_S: Final = 12 * 3600
"""A command that comes later than this after the last step is a new restart."""


class Rollout:
    """The progress of the rolling restart of one target, in the user's state directory.

    The file alone proves nothing. A member counts as restarted only if its host reports a process that is newer than
    the noted one, and than all its files. In any doubt it is restarted again.
    """

    def __init__(self, reporter: Reporter, target: Path) -> None:
        self._reporter = reporter
        self._path: Path | None = None
        self._former_starts: dict[str, int | None] = {}
        """The start of the process that each member had when its turn came."""
        with suppress(OSError, RuntimeError, TypeError, ValueError):
            name = hashlib.sha256(os.fsencode(target.resolve())).hexdigest()[:32]
            self._path = state_directory() / "restarts" / f"{name}.json"
            if time.time() - self._path.stat().st_mtime < _KEPT_S:
                self._former_starts = dict(json.loads(self._path.read_bytes()))

    def has_restarted(self, member: Member, health: Health) -> bool:
        """Whether an earlier run of the command has restarted a member. It may still be starting."""
        started_ns = health.status.started_ns if health.status is not None and health.status.is_alive else None
        return started_ns is not None and self._former_starts.get(member.name, started_ns) != started_ns

    def begin(self, member: Member, health: Health) -> None:
        """Note that a member is about to be restarted."""
        if health.status is None:
            self._former_starts.pop(member.name, None)
        else:
            self._former_starts[member.name] = health.status.started_ns
        if self._path is None:
            return
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._path, json.dumps(self._former_starts).encode(), sync=False)
        except (OSError, DiskError) as error:
            self._reporter.error(f"if this restart fails, the next one begins again with the first member: {error}")
            self._path = None

    def forget(self) -> None:
        """Let the next restart include all members."""
        self._former_starts.clear()
        if self._path is not None:
            with suppress(OSError):
                self._path.unlink()
