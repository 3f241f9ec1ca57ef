"""Exponential backoff between retries."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

_TIMER_RESOLUTION_S: Final = 0.001


class Backoff:
    """Computes pauses that double from ``first`` to ``longest`` seconds. The caller does the waiting.

    ``rng`` adds jitter, so that the clients of a failed server do not all retry at the same moment. ``timeout_s`` sets
    a deadline on ``clock``. Code that runs in the simulator must pass its event loop's ``time`` as the clock.
    """

    def __init__(
        self,
        first: float,
        longest: float,
        rng: Random | None = None,
        *,
        timeout_s: float = math.inf,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._first = first
        self._longest = longest
        self._rng = rng
        self._clock = clock
        self._deadline = clock() + timeout_s
        self._pause = 0.0

    @classmethod
    def up_to(
        cls, longest: float, *, timeout_s: float = math.inf, clock: Callable[[], float] = time.monotonic
    ) -> Backoff:
        """Pauses that begin at a quarter of ``longest``, for callers that need no particular first pause."""
        return cls(max(longest / 4, _TIMER_RESOLUTION_S), longest, timeout_s=timeout_s, clock=clock)

    def __repr__(self) -> str:
        return f"<Backoff, the last was at most {self._pause:g} s>"

    @property
    def expired(self) -> bool:
        """Whether the deadline has passed, so that the caller should stop retrying."""
        return self._clock() >= self._deadline

    def next(self) -> float:
        """The next pause in seconds. It never ends after the deadline.

        Jitter shortens the first pause by up to its whole length, and later pauses by up to half.
        """
        shortest_share = 0.5 if self._pause else 0.0
        pause = self._pause = min(self._pause * 2 or self._first, self._longest)
        if self._rng is not None:
            pause = self._rng.uniform(pause * shortest_share, pause)
        return max(0.0, min(pause, self._deadline - self._clock()))

    # Bypassed by C
    def reset(self) -> None:
        """Start again with the first pause, after a successful attempt. The deadline stays."""
        self._pause = 0.0
