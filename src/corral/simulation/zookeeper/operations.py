"""What operators do with a running ensemble: restart members one by one, and replace lost disks.

A voter with an empty disk has forgotten what it acknowledged and promised. It may come back with its number when:

- So many others follow one leader, on undamaged disks and with all that was ever proposed, that the rest is not a
quorum.
  Then every quorum with the empty member contains one of them. (A quorum of them would be too much to ask for while an
  observer becomes a voter, because that may wait for the lost member.)
- This leader has closed the connection to the lost member, over which an old acknowledgement could still arrive.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.simulation.zookeeper.disk_history import History, end_of_history
from corral.zookeeper.quorum.ensemble import Ensemble
from corral.zookeeper.quorum.leader.quorum_counts import is_quorum
from corral.zookeeper.quorum.leader.term import Leader

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

    from corral.simulation.world.loop import Timeline
    from corral.simulation.world.trace import Trace
    from corral.simulation.zookeeper.member import Member

_COUNTER: Final = 0xFFFFFFFF
_LOOK_EVERY_S: Final = 0.1
_PATIENCE_S: Final = 4.0
"""How long the operator waits for a restarted member before restarting the next."""


class Operator:
    """An operator. When everything heals, a rolling restart is not continued."""

    def __init__(
        self,
        timeline: Timeline,
        ensemble: Ensemble,
        members: Sequence[Member],
        chance: random.Random,
        trace: Trace,
        replaced: Callable[[Member], None],
        *,
        members_change: bool,
    ) -> None:
        """``replaced`` is called with members that get an empty disk.

        ``members_change``: lose only one disk at a time.
        """
        self._members_change = members_change
        self._known: Sequence[Ensemble] = (ensemble,)
        self._timeline = timeline
        self._replaced = replaced
        self._lost: set[int] = set()
        """Members whose disks are or may be damaged or empty."""
        self._members = members
        self._chance = chance
        self._trace = trace
        self._rolling: list[Member] = []
        """Members that are still to be restarted, the next one last."""
        self._is_over = False

    def rest(self) -> None:
        """Restart no more members, except those with an empty disk."""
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

    # Disks

    def may_lose(self, member: Member) -> bool:
        """Whether the ensemble survives the loss of this disk as well."""
        whole = {each.sid for each in self._members} - self._lost - {member.sid}
        if member.is_out_of_service or member.sid in self._lost or (self._lost and self._members_change):
            return False
        return is_quorum(self._ensembles(), whole)

    def has_lost(self, member: Member) -> None:
        """The disk may be damaged from now on."""
        self._lost.add(member.sid)

    def replace(self, member: Member) -> None:
        """Give a member an empty disk, and start it as soon as that is safe."""
        self.has_lost(member)
        member.lose_disk()
        self._replaced(member)
        self._return_when_safe(member)

    def _return_when_safe(self, member: Member) -> None:
        leader = next((each for each in self._members if each is not member and self._has_all(each, member)), None)
        if leader is not None:
            assert leader.peer is not None
            self._trace.tell("operator", f"starts {member.host.name}, which is empty")
            self._trace.counts["came back empty"] += 1
            self._lost.discard(member.sid)
            lines = leader.peer.elector.election.committed.members
            member.ensemble = Ensemble({member.sid: member.ensemble.members[member.sid], **lines})
            member.is_out_of_service = member.is_empty = False
            member.start()
        else:
            self._timeline.after(_LOOK_EVERY_S, lambda: self._return_when_safe(member))

    def _ensembles(self) -> Sequence[Ensemble]:
        """The configurations whose quorums count, as the member with the newest one knows them."""
        elections = [each.peer.elector.election for each in self._members if each.peer is not None]
        if elections:
            self._known = max((each.ensembles for each in elections), key=lambda ensembles: ensembles[0].version)
        return self._known

    def _has_all(self, leader: Member, without: Member) -> bool:
        """Whether enough members have all that this leader has ever proposed, see the top of this file."""
        term = leader.peer.term if leader.peer is not None else None
        if not isinstance(term, Leader) or term.server is None or without.sid in term.learners:
            return False
        assert leader.peer is not None
        # A leader that has not proposed anything needs only the history that it began with.
        proposed = term.server.leading.zxid
        end = proposed if proposed & _COUNTER else end_of_history(leader)
        able = {
            each.sid
            for each in self._members
            if each.sid not in self._lost and _serves_in(each, term.epoch) and History(each).reaches(end)
        }
        ensembles = leader.peer.elector.election.ensembles
        return not any(each.is_quorum(each.voters - able) for each in ensembles)


def _serves_in(member: Member, epoch: int) -> bool:
    term = member.peer.term if member.peer is not None else None
    return term is not None and term.server is not None and term.epoch == epoch
