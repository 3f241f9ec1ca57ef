"""Checks what a member does with its clients when it loses contact with the quorum.

The contacts come from the packets on the wire, not from the members' own books. A leader has had contact at time t when
it has received packets that a quorum sent after t. A learner has had it when it receives a packet that its leader sent
with that knowledge, and after one of the learner's own from after t. The leader may repeat its last packet of that kind
on the election connection.
"""

from __future__ import annotations

from collections import defaultdict, deque
from typing import TYPE_CHECKING

from corral.simulation.zookeeper.invariants import Invariant
from corral.simulation.zookeeper.wire import TrafficChecker
from corral.zookeeper.quorum.leader.quorum_counts import is_quorum
from corral.zookeeper.server.connection import Connection

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.simulation.world.loop import Timeline
    from corral.simulation.world.network import End
    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.member import Member
    from corral.simulation.zookeeper.wire import Conversation
    from corral.zookeeper.quorum.packets import Packet

_INTERVAL_S = 0.02


class QuorumContact(TrafficChecker):
    """Checks Lease and Silence."""

    def __init__(self, timeline: Timeline, members: Sequence[Member], broke: Broke) -> None:
        self._timeline = timeline
        self._members = members
        self._broke = broke
        self._to_leader: defaultdict[Conversation, deque[float]] = defaultdict(deque)
        """When each packet under way was sent."""
        self._to_learner: defaultdict[Conversation, deque[float]] = defaultdict(deque)
        """The contact that each packet under way proves."""
        self._heard: defaultdict[Member, dict[int, float]] = defaultdict(dict)
        """By leader: when each learner sent the last packet that has arrived."""
        self._contact: defaultdict[Member, float] = defaultdict(float)
        self._offered: dict[tuple[Member, Member], float] = {}
        """By leader and learner: the contact that the last packet proves."""
        self._heard_others_at: defaultdict[Member, float] = defaultdict(float)
        self._paused_at: defaultdict[Member, float] = defaultdict(float)
        self._ends: defaultdict[tuple[int, int], dict[End, float]] = defaultdict(dict)
        """By member and life of its program: the connections of clients, and when each began."""
        self._sent: set[Member] = set()
        timeline.after(_INTERVAL_S, self._check)

    def learner_sent(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        self._to_leader[conversation].append(self._timeline.now)

    def leader_received(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        leader = conversation.leader
        heard = self._heard[leader]
        heard[conversation.learner.sid] = self._to_leader[conversation].popleft()
        for at_s in heard.values():
            if at_s > self._contact[leader] and is_quorum(
                leader.ensembles, {leader.sid, *(sid for sid, each in heard.items() if each >= at_s)}
            ):
                self._contact[leader] = at_s

    def leader_sent(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        heard_s = self._heard[conversation.leader].get(conversation.learner.sid, 0.0)
        proven_s = min(self._contact[conversation.leader], heard_s)
        self._offered[conversation.leader, conversation.learner] = proven_s
        self._to_learner[conversation].append(proven_s)

    def learner_received(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        learner = conversation.learner
        self._contact[learner] = max(self._contact[learner], self._to_learner[conversation].popleft())

    def election_data_received(self, member: Member, sender: Member) -> None:
        """See the base class."""
        self._heard_others_at[member] = self._timeline.now
        self._contact[member] = max(self._contact[member], self._offered.get((sender, member), 0.0))

    def client_data_received(self, member: Member, end: End) -> None:
        """See the base class."""
        self._ends[member.sid, member.life].setdefault(end, self._timeline.now)

    def client_data_sent(self, member: Member, end: End) -> None:
        """See the base class."""
        if _timeout_s(end):
            self._sent.add(member)
            if _has_lease(member) and _timeout_s(end) < 3 * (passed_s := self._without_contact_s(member, end)):
                self._broke(
                    Invariant.LEASE,
                    f"{member!r} sends in a session of {_timeout_s(end):g} s, {passed_s:.3f} s after its last contact"
                    " with a quorum",
                )

    def stepped(self, member: Member) -> None:
        """Call this after each step of a program. A term may begin within the step that sends."""
        if member in self._sent:
            self._sent.remove(member)
            if member.peer is not None and member.peer.server is None and member.peer.read_only is None:
                self._broke(Invariant.SILENCE, f"{member!r} sends to a client while it has no leader")

    def _check(self) -> None:
        self._timeline.after(_INTERVAL_S, self._check)
        for member in self._members:
            peer = member.peer
            if peer is None:
                self._sent.discard(member)
            elif member.is_paused:
                self._paused_at[member] = self._timeline.now
            elif _has_lease(member):
                self._check_connections(member)

    def _check_connections(self, member: Member) -> None:
        ends = self._ends[member.sid, member.life]
        alone_s = (self._timeline.now - self._heard_others_at[member]) * member.clock.rate
        for end in list(ends):
            passed_s = self._without_contact_s(member, end)
            if end.is_closing():
                del ends[end]
            elif 0 < _timeout_s(end) < max(passed_s, 3 * min(passed_s, alone_s)):
                self._broke(
                    Invariant.LEASE,
                    f"{member!r} keeps a session of {_timeout_s(end):g} s connected, {passed_s:.3f} s after its last"
                    " contact with a quorum",
                )

    def _without_contact_s(self, member: Member, end: End) -> float:
        now = self._timeline.now
        began_s = self._ends[member.sid, member.life].get(end, now)
        return (now - max(began_s, self._contact[member], self._paused_at[member])) * member.clock.rate


def _has_lease(member: Member) -> bool:
    peer = member.peer
    if peer is None or not peer.config.quorum.keeps_connections or peer.read_only is not None:
        return False
    return not is_quorum(member.ensembles, {member.sid})


def _timeout_s(end: End) -> float:
    """The timeout of a connection's session; 0 if it has none."""
    protocol = end.get_protocol()
    return protocol.session.timeout_ms / 1000 if isinstance(protocol, Connection) and protocol.session else 0.0
