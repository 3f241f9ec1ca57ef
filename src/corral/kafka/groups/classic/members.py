"""The members of a classic group, and what they agree on."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from corral.kafka.groups.classic.member import ClassicMember
from corral.kafka.groups.classic.subscriptions import read_subscription
from corral.kafka.groups.stored import GroupMetadataValue, MemberMetadata
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import JoinGroupRequest
from corral.kafka.protocol.primitives import ProtocolError


class ClassicMembers(dict[str, ClassicMember]):
    """Members by their id. Change them only with the methods below."""

    def __init__(self) -> None:
        super().__init__()
        self.static: dict[str, str] = {}
        """Member ids by instance id."""
        self._supported: Counter[str] = Counter()
        """How many members support each assignor."""
        self._subscriptions: set[frozenset[str] | None] = set()
        """The cached result of :meth:`subscriptions`."""

    def add(self, member: ClassicMember) -> None:
        """Add a member, or replace the one of the same id."""
        self._subscriptions.clear()
        self[member.member_id] = member
        if member.instance_id is not None:
            self.static[member.instance_id] = member.member_id
        self._supported.update({name for name, _ in member.protocols})

    def remove(self, member: ClassicMember) -> None:
        """Forget a member."""
        self._subscriptions.clear()
        del self[member.member_id]
        if member.instance_id is not None:
            self.static.pop(member.instance_id, None)
        self._supported.subtract({name for name, _ in member.protocols})

    def update_from(self, message: JoinGroupRequest, member: ClassicMember) -> None:
        """Take over what a member says when it joins again."""
        self._supported.subtract({name for name, _ in member.protocols})
        self._subscriptions.clear()
        member.update(message)
        self._supported.update({name for name, _ in member.protocols})

    def support(self, message: JoinGroupRequest) -> bool:
        """Whether an assignor of the request is one that all members have."""
        return not self or any(self._supported[protocol.name] == len(self) for protocol in message.protocols)

    def check(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Whether the ids are known and belong together."""
        if instance_id is not None:
            current = self.static.get(instance_id)
            if current is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        elif member_id not in self:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE

    def elect_protocol(self) -> str | None:
        """The assignor that most members prefer, of those that all of them support."""
        votes: Counter[str] = Counter()
        for member in self.values():
            for name, _ in member.protocols:
                if self._supported[name] == len(self):
                    votes[name] += 1
                    break
        return max(votes, key=votes.__getitem__, default=None)

    @property
    def rebalance_timeout_ms(self) -> int:
        """How long a rebalance waits for members."""
        return max((member.rebalance_timeout_ms for member in self.values()), default=0)

    def subscriptions(self) -> set[frozenset[str] | None]:
        """The different sets of topics that consumers read. None stands for a subscription that is not readable."""
        if not self._subscriptions:
            protocol = self.elect_protocol()
            self._subscriptions = {_topics(member.metadata(protocol)) for member in self.values()}
        return self._subscriptions

    def as_stored(self, protocol: str | None, assignments: Mapping[str, bytes] | None) -> list[MemberMetadata]:
        """The members with these assignments, or with those that they have."""
        return [
            MemberMetadata(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host="/" + member.client_host,
                rebalance_timeout=member.rebalance_timeout_ms,
                session_timeout=member.session_timeout_ms,
                subscription=member.metadata(protocol),
                assignment=member.assignment if assignments is None else assignments.get(member.member_id, b""),
            )
            for member in self.values()
        ]

    @classmethod
    def from_stored(cls, value: GroupMetadataValue) -> ClassicMembers:
        """The members of a stored group. Of their assignors only the chosen one is known."""
        members = cls()
        for member in value.members:
            members.add(
                ClassicMember(
                    member.member_id,
                    member.group_instance_id,
                    member.client_id,
                    member.client_host.removeprefix("/"),
                    member.rebalance_timeout if member.rebalance_timeout >= 0 else member.session_timeout,
                    member.session_timeout,
                    [(value.protocol or "", member.subscription)],
                    member.assignment,
                )
            )
        return members


def _topics(metadata: bytes) -> frozenset[str] | None:
    try:
        return frozenset(read_subscription(metadata).topics)
    except ProtocolError:
        # Only a group that another broker has stored can have one: JoinGroup refuses it.
        return None
