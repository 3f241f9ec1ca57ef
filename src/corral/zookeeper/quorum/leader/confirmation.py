"""Proves that a leader still leads, by rounds of PINGs that a quorum answers.

A leader that was replaced may not know it, and then lacks newer transactions. A voter answers a PING only while it
follows this leader, and promises another epoch only after it has left. A new leader needs the promises of a quorum, so
at least one of the voters that have answered must have promised after its answer. Therefore no other leader had
committed anything when the PINGs left. Clocks play no part in this.

One round is in flight at a time. Requests that come meanwhile share the next round, because its PINGs must leave after
them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.zookeeper.quorum.leader.quorum_counts import is_quorum

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.zookeeper.quorum.ensemble import Ensemble


class Confirmation:
    """Counts the rounds of one term. ``ping`` sends a PING to all voters; ``soon`` calls in the next loop iteration.

    The sender of a PING remembers :attr:`round` with it. Learners answer PINGs in order, and an answer counts for that
    round and all earlier ones.
    """

    def __init__(
        self,
        me: int,
        ensembles: Callable[[], Sequence[Ensemble]],
        ping: Callable[[], None],
        soon: Callable[[Callable[[], None]], object],
    ) -> None:
        self._me = me
        self._ensembles = ensembles
        self._ping = ping
        self._soon = soon
        self.round = 0
        """The newest round that has begun."""
        self.confirmed = 0
        """The newest round that a quorum has answered."""
        self._answered: dict[int, int] = {}
        self._under_way: dict[Callable[[], None], None] = {}
        self._waiting: dict[Callable[[], None], None] = {}
        self._is_due = False
        self._is_stopped = False

    def ask(self, done: Callable[[], None]) -> int:
        """Call ``done`` once a quorum has answered a PING that leaves after this call. Returns the number of the round.

        ``done`` is never called if there is no quorum.
        """
        self._waiting[done] = None
        if not self._under_way:
            self._begin_soon()
        return self.round + 1

    def answered(self, sid: int, number: int) -> None:
        """``sid`` has answered a PING that was sent when ``number`` was the newest round."""
        if number > self._answered.get(sid, 0):
            self._answered[sid] = number
            self._count()

    def stop(self) -> None:
        """Call no callbacks any more."""
        self._is_stopped = True

    def _begin_soon(self) -> None:
        # All requests of one loop iteration share a round.
        if not self._is_due:
            self._is_due = True
            self._soon(self._begin)

    def _begin(self) -> None:
        self._is_due = False
        if self._is_stopped:
            return
        self.round += 1
        self._under_way, self._waiting = self._waiting, {}
        self._ping()
        self._count()

    def _count(self) -> None:
        if self._is_stopped or not self._under_way:
            return
        answered = {self._me} | {sid for sid, number in self._answered.items() if number >= self.round}
        if not is_quorum(self._ensembles(), answered):
            return
        self.confirmed = self.round
        done, self._under_way = self._under_way, {}
        for each in done:
            each()
        if self._waiting:
            self._begin_soon()
