"""A configuration of the ensemble: its members, and which of them are a quorum.

The text form is Apache's (``toString`` of QuorumMaj and QuorumHierarchical). It is part of notifications and NEWLEADER,
the content of ``/zookeeper/config``, and the content of ``zoo.cfg.dynamic``.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from corral.system.net.address import bracketed
from corral.system.net.listeners import ANY_ADDRESSES
from corral.zookeeper.server.config.membership import (
    LARGEST_VERSION,
    ClientAddress,
    Member,
    PeerAddress,
    check_members,
    parse_member,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from corral.zookeeper.server.config import QuorumConfig


@dataclass(frozen=True, slots=True)
class Ensemble:
    """One configuration. Two are equal if members, groups, weights and version are."""

    members: Mapping[int, Member]
    version: int = 0
    """The zxid of the change that created it; 0 if it comes from ``zoo.cfg``."""
    groups: Mapping[int, frozenset[int]] = field(default_factory=dict)
    """The groups of a hierarchical quorum, by group id; empty if a majority decides."""
    weights: Mapping[int, int] = field(default_factory=dict)
    """The weights of members in a hierarchical quorum; a member without one weighs 1."""

    def __post_init__(self) -> None:
        """Raise ValueError if no quorum is possible or a group is invalid."""
        check_members(self.members, self.groups, self.weights)
        if not 0 <= self.version <= LARGEST_VERSION:
            raise ValueError(f"{self.version:x} is not a valid version")

    @property
    def voters(self) -> frozenset[int]:
        """The ids of the members that vote."""
        return frozenset(sid for sid, member in self.members.items() if member.is_participant)

    @property
    def observers(self) -> frozenset[int]:
        """The ids of the members that do not vote."""
        return frozenset(self.members) - self.voters

    def weight(self, sid: int) -> int:
        """The weight of a member's vote. A member with weight 0 never leads."""
        return self.weights.get(sid, 1) if self.groups else 1

    def is_quorum(self, sids: Collection[int]) -> bool:
        """Whether ``sids`` are a quorum: a majority of the voters, or of the weight in a majority of the groups."""
        if not self.groups:
            return 2 * len(self.voters.intersection(sids)) > len(self.voters)
        won = counted = 0
        for group in self.groups.values():
            whole = sum(self.weight(sid) for sid in group & self.voters)
            if whole:
                counted += 1
                won += 2 * sum(self.weight(sid) for sid in group & self.voters if sid in sids) > whole
        return 2 * won > counted

    @property
    def shares_ports(self) -> bool:
        """Whether some member has one port for followers and elections, as the controller of a Kafka 4 node does."""
        return any(address.shares_port for member in self.members.values() for address in member.addresses)

    @property
    def has_unnamed_members(self) -> bool:
        """Whether some member has the address ``0.0.0.0``, which only that member itself can use."""
        return any(_is_unnamed(member) for member in self.members.values())

    def with_addresses_of(self, other: Ensemble) -> Ensemble:
        """This configuration, with hosts from ``other`` instead of ``0.0.0.0``.

        In containers a server's own line often has the address 0.0.0.0. Other members must not get it.
        """
        members = dict(self.members)
        for sid, member in self.members.items():
            known = other.members.get(sid)
            if _is_unnamed(member) and known is not None and not _is_unnamed(known):
                host = known.addresses[0].host
                members[sid] = member._replace(
                    addresses=tuple(
                        address._replace(host=host) if address.host in ANY_ADDRESSES else address
                        for address in member.addresses
                    )
                )
        return replace(self, members=members)

    def listening_addresses(self, me: int, settings: QuorumConfig) -> Sequence[PeerAddress]:
        """Where member ``me`` listens for the others; empty if it is not a member.

        An empty host means all addresses.
        """
        addresses = settings.listens_at
        if not addresses and me in self.members:
            addresses = self.members[me].addresses
        if settings.listen_on_all_addresses:
            return tuple(dict.fromkeys(address._replace(host="") for address in addresses))
        return addresses

    def to_text(self) -> str:
        """The text form, without a newline at the end."""
        lines = [f"server.{sid}={_member_text(member)}" for sid, member in sorted(self.members.items())]
        lines += [f"group.{gid}={':'.join(map(str, sorted(group)))}" for gid, group in sorted(self.groups.items())]
        if self.groups:
            lines += [f"weight.{sid}={self.weight(sid)}" for sid in sorted(self.members)]
        lines.append(f"version={self.version:x}")
        return "\n".join(lines)


def ensemble_of(quorum: QuorumConfig) -> Ensemble:
    """The ensemble in the settings of a member."""
    return Ensemble(quorum.members, quorum.version, quorum.groups, quorum.weights)


def parse_ensemble(text: str) -> Ensemble:
    """The configuration in ``text``. Raises ValueError."""
    members: dict[int, Member] = {}
    groups: dict[int, frozenset[int]] = {}
    weights: dict[int, int] = {}
    version = 0
    for line in text.splitlines():
        key, equals, value = (part.strip() for part in line.partition("="))
        if not key and not equals:
            continue
        kind, _, number = key.partition(".")
        if key == "version":
            version = _number(value, line, 16)
        elif kind == "server":
            member = parse_member(key, value, may_share_port=True)
            members[member.server_id] = member
        elif kind == "group":
            groups[_number(number, line)] = frozenset(_number(part, line) for part in value.split(":"))
        elif kind == "weight":
            weights[_number(number, line)] = _number(value, line)
        else:
            raise ValueError(f"{line!r} is not a server, group, weight or version")
    return Ensemble(members, version, groups, weights)


def _number(text: str, line: str, base: int = 10) -> int:
    try:
        return int(text, base)
    except ValueError:
        raise ValueError(f"{line!r}: {text!r} is not a number") from None


def _is_unnamed(member: Member) -> bool:
    return any(address.host in ANY_ADDRESSES for address in member.addresses)


def _member_text(member: Member) -> str:
    role = "participant" if member.is_participant else "observer"
    addresses = "|".join(f"{_peer_text(each)}:{role}" for each in member.addresses)
    clients = [_client_text(each) for each in (member.client, member.secure_client)]
    while clients and not clients[-1]:
        clients.pop()
    return ";".join([addresses, *clients])


def _peer_text(address: PeerAddress) -> str:
    return f"{bracketed(address.host)}:{address.quorum_port}:{address.election_port}"


def _client_text(address: ClientAddress | None) -> str:
    if address is None:
        return ""
    return f"{bracketed(address.host or '0.0.0.0')}:{address.port}"
