"""Votes, their order, and the message that carries them. Sources: Vote, FastLeaderElection.totalOrderPredicate."""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from corral.zookeeper.quorum.ensemble import Ensemble

_V0: Final = struct.Struct(">iqqq")
_EPOCH: Final = struct.Struct(">q")
_HEAD: Final = struct.Struct(">iqqqqii")
_MESSAGE_VERSION: Final = 2
_PENDING: Final = b"corral:pending\n"
"""Stands before a proposed configuration. Apache's servers do not read beyond the committed one."""
_STANDING: Final = b"corral:standing\n"
"""Stands before the standing and history of a server that is not complete."""
_STANDING_FIELDS: Final = struct.Struct(">Bqq")
ABSTAINS: Final = -1
"""The zxid of a vote that is not counted (ZOOKEEPER-261)."""
_ROUND_MAX: Final = 1 << 62
"""Far more than there can be elections, and small enough to be counted on."""
NOBODY: Final = -(1 << 63)
"""Leader, zxid and epoch in the first vote of a server that cannot be elected."""


class Role(IntEnum):
    """The role of a server. The numbers are part of the protocol."""

    LOOKING = 0
    FOLLOWING = 1
    LEADING = 2
    OBSERVING = 3


class Standing(IntEnum):
    """What a member knows about its own data. The numbers are part of the protocol."""

    COMPLETE = 0
    """It has all that it has acknowledged and promised."""
    NEW = 1
    """It knows of no ensemble. It is empty, or has the data of a single server or a backup."""
    INCOMPLETE = 2
    """Its ensemble has run, and it may have lost data."""


class Vote(NamedTuple):
    """A vote for a leader, with that leader's history."""

    leader: int
    zxid: int
    """The last transaction in the leader's log."""
    round: int
    """The number of the election, as the voter counts them (``electionEpoch``)."""
    epoch: int
    """The leader's current epoch (``peerEpoch``)."""

    def beats(self, other: Vote, ensemble: Ensemble) -> bool:
        """Whether this is the better vote: the newer epoch, then the longer log, then the larger id."""
        if ensemble.weight(self.leader) == 0:
            return False
        return (self.epoch, self.zxid, self.leader) > (other.epoch, other.zxid, other.leader)


class Notification(NamedTuple):
    """A server's role, vote and configuration, as it sends them to others."""

    role: Role
    vote: Vote
    version: int = _MESSAGE_VERSION
    """The version of the message; 0 from servers before 3.5, which send no configuration."""
    config: str = ""
    pending: str = ""
    """A newer, proposed configuration; empty if there is none. Only Corral's servers send it."""
    standing: Standing = Standing.COMPLETE
    history: tuple[int, int] = (0, 0)
    """The sender's own epoch and zxid, if it is not complete."""

    def encode(self) -> bytes:
        """The message, without the length in front of it."""
        config = self.config.encode()
        leader, zxid, round_number, epoch = self.vote
        head = _HEAD.pack(self.role, leader, zxid, round_number, epoch, self.version, len(config))
        standing = b""
        if self.standing is not Standing.COMPLETE:
            standing = _STANDING + _STANDING_FIELDS.pack(self.standing, *self.history)
        return head + config + standing + (_PENDING + self.pending.encode() if self.pending else b"")


def decode_notification(data: bytes) -> Notification:
    """Decode a message. Raises ValueError where Apache's server would ignore it."""
    if len(data) < _V0.size:
        raise ValueError(f"a notification of {len(data)} bytes, which is too short")
    number, leader, zxid, round_number = _V0.unpack_from(data)
    try:
        role = Role(number)
    except ValueError:
        raise ValueError(f"a notification of the unknown role {number}") from None
    if round_number > _ROUND_MAX:
        raise ValueError(f"a notification of round {round_number}")
    if len(data) == _V0.size:
        # Before 3.4 the message had no field for the epoch.
        return Notification(role, Vote(leader, zxid, round_number, zxid >> 32), 0)
    if len(data) < _V0.size + _EPOCH.size:
        raise ValueError(f"a notification of {len(data)} bytes")
    (epoch,) = _EPOCH.unpack_from(data, _V0.size)
    vote = Vote(leader, zxid, round_number, epoch)
    if len(data) < _HEAD.size:
        return Notification(role, vote, 0)
    version, length = struct.unpack_from(">ii", data, _V0.size + _EPOCH.size)
    if version < _MESSAGE_VERSION:
        return Notification(role, vote, version)
    if not 0 <= length <= len(data) - _HEAD.size:
        raise ValueError(f"a notification of {len(data)} bytes with a configuration of {length}")
    config, rest = data[_HEAD.size : _HEAD.size + length], data[_HEAD.size + length :]
    standing = own_epoch = own_zxid = 0
    if rest.startswith(_STANDING):
        end = len(_STANDING) + _STANDING_FIELDS.size
        if len(rest) < end:
            raise ValueError("a notification whose standing is cut short")
        standing, own_epoch, own_zxid = _STANDING_FIELDS.unpack_from(rest, len(_STANDING))
        rest = rest[end:]
    pending = rest[len(_PENDING) :] if rest.startswith(_PENDING) else b""
    return Notification(
        role,
        vote,
        version,
        config.decode("utf-8", "replace"),
        pending.decode("utf-8", "replace"),
        Standing(standing),
        (own_epoch, own_zxid),
    )
