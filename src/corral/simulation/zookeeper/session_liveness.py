"""Checks that no session expires before its timeout, counted from what its leader knows.

A leader knows that a session is alive when it receives something from its client, or when a learner lists the session
in the answer to a PING. That answer must contain all sessions that were alive since the learner's last one.
"""

from __future__ import annotations

from collections import defaultdict, deque
from typing import TYPE_CHECKING, Final

from corral.jute.ops import CLOSE_SESSION, CREATE_SESSION
from corral.simulation.zookeeper.invariants import Invariant
from corral.simulation.zookeeper.wire import TrafficChecker
from corral.zookeeper.quorum.leader.term import Leader
from corral.zookeeper.quorum.packets import PacketType
from corral.zookeeper.server.connection import Connection
from corral.zookeeper.storage.txnlog.format import TXN_HEADER

if TYPE_CHECKING:
    from corral.simulation.world.loop import Timeline
    from corral.simulation.world.network import End
    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.member import Member
    from corral.simulation.zookeeper.model import Model
    from corral.simulation.zookeeper.wire import Conversation
    from corral.zookeeper.quorum.packets import Packet

_ROUNDING_S: Final = 0.002
"""Servers count whole milliseconds."""


class _Activity:
    """When one session was last alive, and its longest silence."""

    __slots__ = ("last_s", "longest_s")

    def __init__(self, now_s: float) -> None:
        self.last_s = now_s
        self.longest_s = 0.0

    def seen(self, now_s: float) -> None:
        """The session is alive now, or was at that time."""
        self.longest_s = self.silent_s(now_s)
        self.last_s = max(self.last_s, now_s)

    def silent_s(self, now_s: float) -> float:
        """The longest silence, up to now."""
        return max(self.longest_s, now_s - self.last_s)


class _Term:
    """The sessions that one leader knows."""

    def __init__(self, epoch: int, began_s: float) -> None:
        self.epoch = epoch
        self.began_s = began_s
        self.last_zxid = epoch << 32
        self.sessions: dict[int, _Activity] = {}

    def seen(self, session: int, now_s: float) -> _Activity:
        """The session is alive. The timeouts of all sessions begin again with the term of a new leader."""
        activity = self.sessions.get(session)
        if activity is None:
            activity = self.sessions[session] = _Activity(self.began_s)
        activity.seen(now_s)
        return activity


class SessionLiveness(TrafficChecker):
    """Checks the sessions of all leaders."""

    def __init__(self, timeline: Timeline, model: Model, broke: Broke) -> None:
        self._timeline = timeline
        self._model = model
        self._broke = broke
        self._terms: dict[tuple[int, int], _Term] = {}
        """By member and life of its program."""
        self._unreported: defaultdict[int, dict[int, float]] = defaultdict(dict)
        """By learner: sessions that were alive since its last answer to a PING."""
        self._under_way: defaultdict[Conversation, deque[dict[int, float]]] = defaultdict(deque)
        """Answers to PINGs that the leader has not received yet."""

    def __repr__(self) -> str:
        return f"<SessionLiveness: {len(self._terms)} leaders>"

    def client_data_received(self, member: Member, end: End) -> None:
        """See the base class."""
        protocol = end.get_protocol()
        if not isinstance(protocol, Connection) or protocol.session is None or member.peer is None:
            return
        session, now_s = protocol.session.id, self._timeline.now
        if isinstance(member.peer.term, Leader):
            term = self._terms.get((member.sid, member.life))
            if term is not None:
                term.seen(session, now_s)
        else:
            self._unreported[member.sid][session] = now_s

    def learner_sent(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        if packet.type == PacketType.PING:
            self._under_way[conversation].append(self._unreported.pop(conversation.learner.sid, {}))

    def leader_received(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        if packet.type == PacketType.PING:
            reported = self._under_way[conversation].popleft()
            term = self._terms.get((conversation.leader.sid, conversation.leader_life))
            if term is not None:
                for session, at_s in reported.items():
                    term.seen(session, max(at_s, term.began_s))

    def leader_sent(self, conversation: Conversation, packet: Packet) -> None:
        """See the base class."""
        leader, me = conversation.leader, (conversation.leader.sid, conversation.leader_life)
        match packet.type:
            case PacketType.NEW_LEADER:
                epoch = packet.zxid >> 32
                if me not in self._terms or self._terms[me].epoch != epoch:
                    self._terms[me] = _Term(epoch, self._timeline.now)
            case PacketType.UP_TO_DATE:
                self._unreported.pop(conversation.learner.sid, None)
            case PacketType.PROPOSAL if packet.data is not None:
                term = self._terms.get(me)
                if term is not None and packet.zxid > term.last_zxid:
                    term.last_zxid = packet.zxid
                    self._propose(leader, term, packet.data)
            case _:
                pass

    def _propose(self, leader: Member, term: _Term, entry: bytes) -> None:
        session, xid, _, time_ms, kind = TXN_HEADER.unpack_from(entry)
        now_s = self._timeline.now
        if kind == CREATE_SESSION:
            # The request may have waited for an earlier batch. What counts is when it was made.
            waited_s = (leader.clock.wall_ms() - time_ms) / 1000 / leader.clock.rate
            term.sessions[session] = _Activity(min(now_s, max(term.began_s, now_s - waited_s)))
        elif kind == CLOSE_SESSION and xid == 0 and session in self._model.sessions:
            silent_s = term.sessions.get(session, _Activity(term.began_s)).silent_s(now_s) * leader.clock.rate
            if silent_s + _ROUNDING_S < self._model.sessions[session] / 1000:
                self._broke(
                    Invariant.SESSION,
                    f"{leader!r} lets session {session:#x} expire, which was silent for only {silent_s:.3f} s",
                )
