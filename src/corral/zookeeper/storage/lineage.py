"""The epochs that a history has gone through. This module does no I/O.

A majority that has lost its data uses epochs and zxids a second time, for other transactions. So each leader gives its
epoch a random id, and a learner compares the ids before it trusts a zxid. Epochs of Apache's leaders are not listed.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Final, NamedTuple

from corral.jute.checksums import adler32

_EPOCH: Final = struct.Struct(">iQqq")
_CHECKSUM_BYTES: Final = 4
_COUNTER: Final = 0xFFFFFFFF
_EPOCHS_MAX: Final = 1000


class EpochStart(NamedTuple):
    """How an epoch began."""

    epoch: int
    random_id: int
    time_ms: int
    after_zxid: int
    """The end of the leader's history."""


@dataclass(frozen=True, slots=True)
class Lineage:
    """The latest epochs, oldest first."""

    starts: tuple[EpochStart, ...] = ()

    def encode(self) -> bytes:
        data = b"".join(_EPOCH.pack(*each) for each in self.starts)
        return adler32(data).to_bytes(_CHECKSUM_BYTES, "big") + data

    @classmethod
    def decode(cls, encoded: bytes) -> Lineage:
        """Raises ValueError."""
        checksum, data = encoded[:_CHECKSUM_BYTES], encoded[_CHECKSUM_BYTES:]
        if len(data) % _EPOCH.size or int.from_bytes(checksum, "big") != adler32(data):
            raise ValueError("the list of epochs is damaged")
        return cls(tuple(EpochStart(*each) for each in _EPOCH.iter_unpack(data)))

    def continued(self, reached_epoch: int, start: EpochStart) -> Lineage:
        """The lineage of a new leader, whose history has come as far as ``reached_epoch``."""
        kept = [each for each in self.starts if each.epoch <= reached_epoch]
        return Lineage((*kept[1 - _EPOCHS_MAX :], start))

    def skips(self, before: int, after: int) -> bool:
        """Whether transactions are missing between two zxids, of which the second begins an epoch."""
        start = self.start_of(after)
        return start is not None and start.after_zxid & _COUNTER > 0 and before < start.after_zxid

    def start_of(self, zxid: int) -> EpochStart | None:
        """The start of a zxid's epoch, if it is listed."""
        return next((each for each in self.starts if each.epoch == zxid >> 32), None)

    def last_transaction(self, zxid: int) -> int:
        """``zxid``, or the transaction before it if it only marks the start of an epoch."""
        for each in reversed(self.starts):
            if zxid == each.epoch << 32:
                zxid = each.after_zxid
        return zxid

    def kept_of(self, zxid: int) -> int:
        """How far this history includes one that ends at ``zxid`` and has not forked."""
        return min(zxid, next((each.after_zxid for each in self.starts if each.epoch > zxid >> 32), zxid))

    def without_jump(self, zxid: int) -> tuple[int, int]:
        """The epoch and the zxid that a history would end in if it had continued the epoch before that of ``zxid``."""
        start = self.start_of(zxid)
        if start is None:
            return zxid >> 32, zxid
        earlier = [each.epoch for each in self.starts if each.epoch < start.epoch]
        return max([start.after_zxid >> 32, *earlier]), start.after_zxid + (zxid & _COUNTER)

    def is_backup(self, zxid: int) -> bool:
        """Whether this history, which ends at ``zxid``, is a restored backup and nothing else."""
        if len(self.starts) != 1:
            return False
        (seed,) = self.starts
        return seed.time_ms == 0 and zxid == seed.epoch << 32 | seed.after_zxid & _COUNTER

    def has_restored(self, other: Lineage, zxid: int) -> bool:
        """Whether the ``other`` history, which ends at ``zxid``, is only a backup that this one has restored too.

        The epoch of a restore has the backup's digest as its id, and no time. Its number may differ between members.
        """
        if not other.is_backup(zxid):
            return False
        (seed,) = other.starts
        return any(each._replace(epoch=seed.epoch) == seed for each in self.starts)

    def has_forked(self, other: Lineage, zxid: int, time_ms: int | None = None) -> bool:
        """Whether the ``other`` history ends, at ``zxid``, in an epoch that this one never had.

        ``time_ms`` is the time of that transaction. It decides if ``other`` does not list the epoch.
        """
        ours, theirs = self.start_of(zxid), other.start_of(zxid)
        if ours is None:
            kept = self.kept_of(zxid)
            if not zxid & _COUNTER and theirs is None:
                return False
            return kept >> 32 < zxid >> 32 or kept == 0 < zxid or all(each.epoch < zxid >> 32 for each in self.starts)
        if theirs is None:
            return time_ms is not None and time_ms < ours.time_ms
        return ours != theirs
