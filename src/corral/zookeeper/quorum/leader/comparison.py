"""How a leader compares its tree with those of its learners, and what follows from a difference.

The leader can be the bad copy, so only a quorum decides. If one agrees with the leader, a learner that differs sets its
tree aside and takes the leader's. If one agrees against it, the leader hands over and is then repaired as a learner.
Without a quorum for any tree, all copies stay.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.system.quorum_view import Content
from corral.zookeeper.quorum.leader.quorum_counts import is_quorum
from corral.zookeeper.quorum.packets import PacketType, pack
from corral.zookeeper.quorum.proof import Fingerprint, encode_contents, split_fingerprint

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from corral.zookeeper.quorum.ensemble import Ensemble
    from corral.zookeeper.quorum.leader.learner_link import Learner
    from corral.zookeeper.quorum.packets import Packet

REPAIRABLE: Final = b"\x01"
"""Follows the fingerprint of a learner that differs and would take the leader's tree."""
_ROUNDS_MAX: Final = 32
"""Responses to older rounds are ignored."""

log = logging.getLogger(__name__)


class _Round(NamedTuple):
    """The fingerprints of one zxid, by member."""

    fingerprints: dict[int, Fingerprint]
    repairable: list[Learner]


class Comparison:
    """The comparisons of one term. ``hand_over`` is called with the id of a member that should lead instead."""

    def __init__(
        self,
        me: int,
        learners: Mapping[int, Learner],
        ensembles: Callable[[], Sequence[Ensemble]],
        fingerprint: Callable[[], Fingerprint],
        hand_over: Callable[[int], object],
    ) -> None:
        self._me = me
        self._learners = learners
        self._ensembles = ensembles
        self._fingerprint = fingerprint
        self._hand_over = hand_over
        self._rounds: dict[int, _Round] = {}
        self._number = 0
        self._is_outvoted = False
        self._repaired_in = 0
        """The last round that had begun when a repair was ordered."""

    @property
    def contents(self) -> dict[int, Content]:
        """What is known of this member and its synced learners. One that has not responded yet is left out."""
        known = {sid: each.content for sid, each in self._learners.items() if each.is_synced and each.content}
        proven = {self._me, *(sid for sid, content in known.items() if content is Content.PROVEN)}
        if self._is_outvoted:
            known[self._me] = Content.DIFFERS
        elif len(proven) > 1 and is_quorum(self._ensembles(), proven):
            known[self._me] = Content.PROVEN
        elif known.keys() - proven:
            known[self._me] = Content.UNPROVEN
        return known

    def begin_round(self) -> None:
        """Send the fingerprint. It keeps its place among the commits, so each learner is at the same zxid then."""
        learners = [each for each in self._learners.values() if each.is_synced and each.proves]
        if not learners:
            return
        own = self._fingerprint()
        self._number += 1
        self._rounds[self._number] = _Round({self._me: own}, [])
        self._rounds.pop(self._number - _ROUNDS_MAX, None)
        packet = pack(PacketType.FINGERPRINT, self._number, own.encode() + encode_contents(self.contents))
        for learner in learners:
            learner.send(packet)

    def take(self, learner: Learner, packet: Packet) -> None:
        """Handle a learner's response. Raises JuteError."""
        theirs, rest = split_fingerprint(packet.data)
        current = self._rounds.get(packet.zxid)
        if current is None or (content := theirs.compare(current.fingerprints[self._me])) is None:
            return
        current.fingerprints[learner.sid] = theirs
        if content is Content.DIFFERS and rest == REPAIRABLE:
            current.repairable.append(learner)
        before, learner.content = learner.content, content
        if content is Content.DIFFERS and before is not content:
            log.error("the tree of %r differs from this leader's at zxid %#x", learner, theirs.zxid)
        self._decide(packet.zxid, current)
        if content is not before:
            self.begin_round()

    def _decide(self, number: int, current: _Round) -> None:
        def agreeing(one: Fingerprint) -> set[int]:
            return {sid for sid, each in current.fingerprints.items() if each.compare(one) is not Content.DIFFERS}

        ensembles, with_leader = self._ensembles(), agreeing(current.fingerprints[self._me])
        if is_quorum(ensembles, with_leader):
            self._is_outvoted = False
            for learner in current.repairable:
                # A member without a digest may agree with both trees, and then counts for neither.
                against = with_leader - agreeing(current.fingerprints[learner.sid])
                if number > self._repaired_in and is_quorum(ensembles, against):
                    self._repaired_in = self._number
                    learner.send(pack(PacketType.REPAIR, -1))
            return
        for sid, theirs in current.fingerprints.items():
            if sid in with_leader or sid not in ensembles[0].voters or not ensembles[0].weight(sid):
                continue
            if is_quorum(ensembles, others := agreeing(theirs) - with_leader):
                if not self._is_outvoted:
                    log.error("servers %s agree on another tree than this leader's: it hands over", sorted(others))
                self._is_outvoted = True
                self._hand_over(sid)
                return
