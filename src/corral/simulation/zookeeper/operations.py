"""What operators do with a running ensemble: restart members one by one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.zookeeper.quorum.leader.term import Leader

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

    from corral.simulation.world.loop import Timeline
    from corral.simulation.world.trace import Trace
    from corral.simulation.zookeeper.member import Member

_LOOK_EVERY_S: Final = 0.1
_PATIENCE_S: Final = 4.0
"""How long the operator waits for a restarted member before restarting the next."""


class Operator:
    """An operator. When everything heals, a rolling restart is not continued."""

    def __init__(self, timeline: Timeline, members: Sequence[Member], chance: random.Random, trace: Trace) -> None:
        self._timeline = timeline
        self._members = members
        self._chance = chance
        self._trace = trace
        self._rolling: list[Member] = []
        """Members that are still to be restarted, the next one last."""
        self._is_over = False

    def rest(self) -> None:
        """Restart no more members."""
        self._is_over = True
        self._rolling.clear()

    def restart_all(self) -> bool:
        """Restart all members in turn, the leader last. False if that is already in progress."""
        if self._rolling:
            return False
        order = list(self._members)
        self._chance.shuffle(order)
        order.sort(key=lambda member: member.peer is None or not isinstance(member.peer.term, Leader))
        self._rolling = order
        self._trace.tell("operator", f"restarts {', '.join(member.host.name for member in reversed(order))}")
        self._restart_next()
        return True

    def _restart_next(self) -> None:
        if self._rolling:
            member = self._rolling[-1]
            member.stop()
            self._timeline.after(_LOOK_EVERY_S, lambda: self._wait_for(member, self._timeline.now + _PATIENCE_S))

    def _wait_for(self, member: Member, until: float) -> None:
        if self._is_over:
            return
        member.start()
        serves = member.peer is not None and member.peer.server is not None and not member.is_stopping
        if serves or self._timeline.now > until:
            self._rolling.pop()
            if not self._rolling:
                self._trace.tell("operator", "has restarted all members")
                self._trace.counts["rolling restart finished"] += 1
            self._restart_next()
        else:
            self._timeline.after(_LOOK_EVERY_S, lambda: self._wait_for(member, until))
