"""Limits warnings that clients can cause again and again, so that they do not flood the log."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from corral.system.clock import Clock

log = logging.getLogger(__name__)

QUIET_MS: Final = 10_000
"""After a line, others of the same kind are only counted for this long."""
KINDS_MAX: Final = 1000
"""Kinds may contain what clients send, so they must not use up the memory. Lines of further kinds are all logged."""


class RateLimitedLog:
    """Logs the first line of a kind at once, and then one in :data:`QUIET_MS` with the number left out."""

    def __init__(self, clock: Clock, logger: logging.Logger = log, level: int = logging.WARNING) -> None:
        self._clock = clock
        self._logger = logger
        self._level = level
        self._quiet_until_ms: dict[str, int] = {}
        self._left_out: dict[str, int] = {}

    def warn(self, kind: str, message: str, *arguments: object) -> None:
        """Log a line; ``kind`` says which others tell the reader nothing new."""
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._quiet_until_ms.get(kind, now_ms):
            self._left_out[kind] = self._left_out.get(kind, 0) + 1
            return
        left_out = self._left_out.pop(kind, 0)
        if kind not in self._quiet_until_ms and len(self._quiet_until_ms) >= KINDS_MAX:
            self._forget(now_ms)
        if kind in self._quiet_until_ms or len(self._quiet_until_ms) < KINDS_MAX:
            self._quiet_until_ms[kind] = now_ms + QUIET_MS
        if left_out:
            message += " (%d more like this since the last one)"
            arguments = (*arguments, left_out)
        self._logger.log(self._level, message, *arguments)

    def _forget(self, now_ms: int) -> None:
        """Forget the kinds of which nothing was left out lately."""
        self._quiet_until_ms = {
            kind: until_ms
            for kind, until_ms in self._quiet_until_ms.items()
            if until_ms > now_ms or kind in self._left_out
        }
