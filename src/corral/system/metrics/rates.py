"""How fast something is used, measured over the last few seconds."""

from __future__ import annotations

import math
from collections import deque
from typing import Annotated

from corral.system.native import Shared, shared_with_c

_Window = tuple[Annotated[int, "C: WINDOW_START"], Annotated[float, "C: WINDOW_SUM"]]


@shared_with_c("in_rate")
class Rate:
    """What was used in the last ``windows`` windows of ``window_ms``, and how long to wait for a given rate."""

    __slots__ = ("_sums", "_total", "_window_ms", "_windows")

    def __init__(self, windows: int, window_ms: int) -> None:
        self._windows: Shared[int] = windows
        self._window_ms: Shared[int] = window_ms
        self._sums: Shared[deque[_Window]] = deque()
        """Start of each window and what was used in it."""
        self._total: Shared[float] = 0.0

    # Twin in C: add_to_window in native/broker/quotas.c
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
        unused = self.unused(limit, now_ms)
        return round(-unused / limit * 1000) if self._sums and unused < 0 else 0

    def used(self, now_ms: int) -> float:
        """The sum of the windows that still count."""
        sums = self._sums
        while sums and now_ms - sums[0][0] >= self._windows * self._window_ms:
            self._total -= sums.popleft()[1]
        return self._total

    def unused(self, limit: float, now_ms: int) -> float:
        """What may be used now without exceeding the rate ``limit``; negative if it is exceeded."""
        used = self.used(now_ms)
        # A client that has just begun may use in a moment what is allowed in all windows but one.
        return limit * max(self._age_ms(now_ms), (self._windows - 1) * self._window_ms) / 1000 - used

    def retry_ms(self, amount: float, limit: float, now_ms: int) -> int:
        """The time until an amount that does not fit now is allowed, or until the oldest window ends."""
        needed_ms = (self.used(now_ms) + amount) / limit * 1000
        return math.ceil(min(needed_ms, self._windows * self._window_ms)) - self._age_ms(now_ms)

    def _age_ms(self, now_ms: int) -> int:
        return now_ms - self._sums[0][0] if self._sums else 0
