"""Splits the data between leaders and learners into packets, and hands them to the checkers.

A checker sees each packet twice: when a program sends it, because its claims must be true then, and when the peer
receives it.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from corral.zookeeper.quorum.packets import Packet, PacketReader, PacketType
from corral.zookeeper.quorum.snapshot_stream import SnapshotStream

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from corral.simulation.world.network import End
    from corral.simulation.zookeeper.member import Member

QUORUM_PORT: Final = 2888
ELECTION_PORT: Final = 3888
CLIENT_PORT: Final = 2181


class _Direction:
    """One direction of a conversation."""

    def __init__(self) -> None:
        self._reader = PacketReader()
        self._tree: SnapshotStream | None = None
        self._sent_bytes = 0
        self._received_bytes = 0
        self._under_way: deque[tuple[int, Packet]] = deque()

    def sent(self, data: bytes) -> Iterator[Packet]:
        """The packets that are complete with these sent bytes."""
        reader = self._reader
        self._sent_bytes += len(data)
        reader.feed(data)
        while True:
            if self._tree is not None:
                if not self._tree.feed(reader.take_rest()):
                    return
                reader.put_back(self._tree.rest)
                self._tree = None
            packet = reader.packet()
            if packet is None:
                return
            if packet.type == PacketType.SNAP:
                self._tree = SnapshotStream()
            self._under_way.append((self._sent_bytes - reader.unread_bytes, packet))
            yield packet

    def received(self, size: int) -> Iterator[Packet]:
        """The packets that are complete with this many received bytes."""
        self._received_bytes += size
        while self._under_way and self._under_way[0][0] <= self._received_bytes:
            yield self._under_way.popleft()[1]


class Conversation:
    """The connection of a learner to the member that it follows."""

    def __init__(self, leader: Member, learner: Member) -> None:
        self.leader = leader
        self.learner = learner
        self.leader_life = leader.life
        self.to_learner = _Direction()
        self.to_leader = _Direction()

    def __repr__(self) -> str:
        return f"<Conversation of leader {self.leader.sid} with {self.learner.sid}>"


class TrafficChecker:
    """Base class of checkers. They override the methods for the events that they need."""

    def leader_sent(self, conversation: Conversation, packet: Packet) -> None:
        """A leader sends a packet."""

    def learner_sent(self, conversation: Conversation, packet: Packet) -> None:
        """A learner sends a packet."""

    def leader_received(self, conversation: Conversation, packet: Packet) -> None:
        """A leader's program receives a packet."""

    def learner_received(self, conversation: Conversation, packet: Packet) -> None:
        """A learner's program receives a packet."""

    def client_data_sent(self, member: Member, end: End) -> None:
        """A member sends data to a client."""

    def election_message_sent(self, end: End) -> None:
        """A member sends an election message."""

    def election_data_received(self, member: Member, sender: Member) -> None:
        """A member's program receives data on an election connection."""

    def client_data_received(self, member: Member, end: End) -> None:
        """A member's program receives data from a client."""


class Wire:
    """Assigns data to conversations."""

    def __init__(self, member_at: Callable[[str], Member | None], checkers: Sequence[TrafficChecker]) -> None:
        """``member_at`` finds a member by the name of its host."""
        self._member_at = member_at
        self._hearers = checkers
        self._conversations: dict[End, Conversation | None] = {}
        """By both ends of the connection."""

    def sent(self, end: End, data: bytes) -> None:
        """See :class:`corral.simulation.world.network.Listening`."""
        if end.port == ELECTION_PORT:
            for checker in self._hearers:
                checker.election_message_sent(end)
        elif end.port == CLIENT_PORT and (member := self._member_at(end.host.name)) is not None:
            for checker in self._hearers:
                checker.client_data_sent(member, end)
        if end.port != QUORUM_PORT or (conversation := self._conversation(end)) is None:
            return
        if end.host is conversation.leader.host:
            for packet in conversation.to_learner.sent(data):
                for checker in self._hearers:
                    checker.leader_sent(conversation, packet)
        else:
            for packet in conversation.to_leader.sent(data):
                for checker in self._hearers:
                    checker.learner_sent(conversation, packet)

    def received(self, end: End, data: bytes) -> None:
        """See :class:`corral.simulation.world.network.Listening`."""
        if end.port == CLIENT_PORT and (member := self._member_at(end.host.name)) is not None:
            for checker in self._hearers:
                checker.client_data_received(member, end)
        elif end.port == ELECTION_PORT:
            member, sender = self._member_at(end.host.name), self._member_at(end.other.host.name)
            if member is not None and sender is not None:
                for checker in self._hearers:
                    checker.election_data_received(member, sender)
        elif end.port == QUORUM_PORT and (conversation := self._conversation(end)) is not None:
            if end.host is conversation.leader.host:
                for packet in conversation.to_leader.received(len(data)):
                    for checker in self._hearers:
                        checker.leader_received(conversation, packet)
            else:
                for packet in conversation.to_learner.received(len(data)):
                    for checker in self._hearers:
                        checker.learner_received(conversation, packet)

    def _conversation(self, end: End) -> Conversation | None:
        if end in self._conversations:
            return self._conversations[end]
        accepting, asking = (end.other, end) if end.peer[1] == QUORUM_PORT else (end, end.other)
        leader, learner = self._member_at(accepting.host.name), self._member_at(asking.host.name)
        conversation = None
        if leader is not None and learner is not None:
            conversation = Conversation(leader, learner)
        self._conversations[end] = self._conversations[end.other] = conversation
        return conversation
