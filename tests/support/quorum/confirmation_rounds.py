"""Drives the rounds in which a leader confirms that it still leads."""

from __future__ import annotations

from collections.abc import Callable

from corral.zookeeper.quorum.ensemble import parse_ensemble
from corral.zookeeper.quorum.leader.confirmation import Confirmation

ENSEMBLE = parse_ensemble("\n".join(f"server.{sid}=h{sid}:2888:3888:participant" for sid in range(1, 6)))
ME = 1


class Rounds:
    """A confirmation of server 1 of five, whose PINGs are counted and whose turns of the loop the test takes."""

    def __init__(self) -> None:
        self.pings = 0
        self.turns: list[Callable[[], None]] = []
        self.confirmation = Confirmation(ME, lambda: [ENSEMBLE], self._ping, self.turns.append)

    def _ping(self) -> None:
        self.pings += 1

    def turn(self) -> None:
        turns = self.turns[:]
        self.turns.clear()
        for each in turns:
            each()

    def answer(self, *sids: int, number: int) -> None:
        for sid in sids:
            self.confirmation.answered(sid, number)
