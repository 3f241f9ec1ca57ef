"""Computes the pauses between attempts to connect."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from random import Random


class Backoff:
    """Pauses that double, and vary at random: the clients of a failed server must not all reconnect at the same
    moment."""

    def __init__(self, first: float, longest: float, random: Random) -> None:
        self._first = first
        self._longest = longest
        self._random = random
        self._pause = 0.0

    def __repr__(self) -> str:
        return f"<Backoff, the last was at most {self._pause:g} s>"

    def next(self) -> float:
        """The next pause in seconds. The first is between 0 and ``first``; each later one is between half of its length
        and all."""
        if not self._pause:
            self._pause = min(self._first, self._longest)
            return self._random.uniform(0, self._pause)
        self._pause = min(self._longest, self._pause * 2)
        return self._random.uniform(self._pause / 2, self._pause)

    def reset(self) -> None:
        """Start again with the first pause, after a successful attempt."""
        self._pause = 0.0
