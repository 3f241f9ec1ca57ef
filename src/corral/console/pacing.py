"""How long a repeated reading of a cluster takes, to space the readings of a large cluster out."""

from __future__ import annotations

from typing import Final

_USUAL_S: Final = 0.2


class Cost:
    """It can at most double with each reading, so one that has waited for a frozen broker causes no long pause."""

    def __init__(self) -> None:
        self._cost_s = 0.0

    def update(self, duration_s: float) -> float:
        """Take the duration of a reading, and return the cost in seconds."""
        self._cost_s = min(duration_s, max(2 * self._cost_s, _USUAL_S))
        return self._cost_s
