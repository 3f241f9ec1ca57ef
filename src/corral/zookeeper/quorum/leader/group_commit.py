"""Group commit: how long a leader lets a batch of writes grow while no other batch is in flight.

A batch costs each member the same packets, wake-ups and syncs, whether it has one write or many. Clients that wait for
responses often write again at once. So the leader holds a batch back until most of these writes have arrived. If they
do not arrive in time, it expects fewer for the next batches, so that slow clients do not delay the others.
"""

from __future__ import annotations

from typing import Final

from corral.zookeeper.server.pipeline import SHARES

HOLD_MIN_S: Final = 0.001
"""The shortest time that event loops can wait."""
HOLD_MAX_S: Final = 0.01
WORTH_MAX: Final = 64
WORTH_MIN: Final = 4
"""Fewer writes are not worth waiting for. With more than the maximum, batches are large enough anyway."""
_CAREFUL: Final = 0.8
_STEP: Final = 0.02


class GroupCommit:
    """Decides how many writes the next batch should have."""

    def __init__(self) -> None:
        self.target = 0
        self.hold_s = HOLD_MIN_S
        """How long the batch is held back at most; short compared with the time that a batch takes."""
        self._expected_share = _CAREFUL
        """The share of the answered clients that is expected to write again at once."""

    def __repr__(self) -> str:
        return f"GroupCommit(target={self.target})"

    def answered(self, population: int, took_ms: int) -> None:
        """A batch was answered after ``took_ms``.

        ``population`` counts its writes and all that wait or are in flight.
        """
        self.hold_s = min(HOLD_MAX_S, max(HOLD_MIN_S, took_ms / 2000))
        is_worth_it = WORTH_MIN <= population <= WORTH_MAX
        self.target = max(1, int(population * self._expected_share / SHARES)) if is_worth_it else 0

    def filled(self) -> None:
        """The batch has reached its target, or had none."""
        if self.target:
            self._expected_share = min(_CAREFUL, self._expected_share + _STEP)
            self.target = 0

    def timed_out(self) -> None:
        """The batch has not reached its target within ``hold_s``."""
        self._expected_share /= 2
        self.target = 0
