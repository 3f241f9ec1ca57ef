"""How fast something is used, measured over the last few seconds."""

from __future__ import annotations

from collections import deque


class Rate:
    """What was used in the last ``windows`` windows of ``window_ms``, and how long to wait for a given rate."""

    __slots__ = ("_sums", "_total", "_window_ms", "_windows")

    def __init__(self, windows: int, window_ms: int) -> None:
        self._windows = windows
        self._window_ms = window_ms
        self._sums: deque[tuple[int, float]] = deque()
        """Start of each window and what was used in it."""
        self._total = 0.0

    def add(self, amount: float, limit: float, now_ms: int) -> int:
        """Note what was used. Returns for how many milliseconds nothing may be used, so that the rate is ``limit``."""
        sums = self._sums
        if sums and now_ms - sums[-1][0] < self._window_ms:
            sums[-1] = (sums[-1][0], sums[-1][1] + amount)
        else:
            sums.append((now_ms, amount))
        self._total += amount
        return self.wait_ms(limit, now_ms)

    def is_idle(self, now_ms: int) -> bool:
        """Whether nothing that was used counts any more."""
        return not self._sums or now_ms - self._sums[-1][0] >= self._windows * self._window_ms

    def wait_ms(self, limit: float, now_ms: int) -> int:
        """For how many milliseconds nothing may be used, so that the rate is ``limit``."""
        sums = self._sums
        while sums and now_ms - sums[0][0] >= self._windows * self._window_ms:
            self._total -= sums.popleft()[1]
        if not sums:
            return 0
        # Who has just begun may use in a moment what is allowed in all windows but one.
        elapsed_ms = max(now_ms - sums[0][0], (self._windows - 1) * self._window_ms)
        allowed = limit * elapsed_ms / 1000
        return round((self._total - allowed) / limit * 1000) if self._total > allowed else 0
