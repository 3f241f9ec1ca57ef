"""Chooses a leader by the logs, when all replicas that had every acknowledged record have restarted or are away.

The candidates are the last ISR and the eligible leader replicas. The replicas of a partition without a leader describe
their logs in the response to LeaderAndIsr. They fetch nothing then, so a report holds until the next leader epoch.
"""

from __future__ import annotations

import enum
from bisect import bisect_right
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from corral.kafka.protocol.messages.brokers import LogReport


class Integrity(enum.IntEnum):
    """How sure it is that a replica has every acknowledged record."""

    UNKNOWN = 0
    """It is not a candidate, or its log was replaced. It may have records that a later leader has discarded."""
    PREFIX = 1
    """It had them all, and may have lost the last ones."""
    LIKELY = 2
    """It was killed, and has lost nothing by that. A file that was cut or restored meanwhile would look the same."""
    COMPLETE = 3


class Replica(NamedTuple):
    """A replica that has described its log."""

    broker: int
    integrity: Integrity
    log: LogReport

    @property
    def end(self) -> tuple[int, int]:
        """The leader epoch of the last record, and the log end offset."""
        return self._epoch_before(self.log.end_offset), self.log.end_offset

    def _epoch_before(self, offset: int) -> int:
        index = bisect_right(self.log.epoch_start_offsets, offset - 1)
        return self.log.epochs[index - 1] if index else -1

    def includes(self, other: Replica, offset: int) -> bool:
        """Whether this log has the other's records up to an offset, as far as retention has left them."""
        if self.log.end_offset < offset:
            return False
        # A follower knows no epoch of the records that its leader had already compacted away.
        is_deleted = offset <= max(self.log.start_offset, other.log.start_offset, *self.log.epoch_start_offsets[:1])
        return is_deleted or self._epoch_before(offset) == other._epoch_before(offset)

    def continues(self, other: Replica) -> bool:
        """Whether this log has all of the other. One with older epochs is left over from before an unclean election."""
        end = other.log.end_offset
        return (end < self.log.high_watermark or self.includes(other, end)) and not 0 <= self.end[0] < other.end[0]


class Choice(NamedTuple):
    """The best of some replicas."""

    isr: tuple[int, ...]
    """The leader, and then the replicas with the same log."""
    is_proven: bool
    """Whether no absent replica can have an acknowledged record that the leader lacks."""


def integrity_of(report: LogReport, in_sync_generation: int | None) -> Integrity:
    """``in_sync_generation`` is that of the broker when its replica was last in the ISR; None if it is no candidate."""
    if in_sync_generation is None or not report.replaced <= in_sync_generation <= report.generation:
        return Integrity.UNKNOWN
    if report.truncated > in_sync_generation:
        return Integrity.PREFIX
    return Integrity.LIKELY if report.killed > in_sync_generation else Integrity.COMPLETE


def assess(replicas: Sequence[int], reports: Mapping[int, LogReport], candidates: Mapping[int, int]) -> list[Replica]:
    """The replicas that have reported, the preferred leader first. ``candidates`` has their in-sync generations."""
    return [
        Replica(broker, integrity_of(reports[broker], candidates.get(broker)), reports[broker])
        for broker in replicas
        if broker in reports
    ]


def choose(replicas: Sequence[Replica]) -> Choice:
    """The best log of at least one. Of equal logs the first wins."""
    replicas = [replica for replica in replicas if not _is_dispensable(replica, replicas)]
    candidates = [replica for replica in replicas if replica.integrity > Integrity.UNKNOWN]
    complete = [replica for replica in candidates if replica.integrity is Integrity.COMPLETE]
    best = _best(complete or candidates or replicas)
    # A higher epoch alone proves nothing: a deposed leader can keep a record of epoch 3 at an offset at which one of
    # epoch 2 was committed later. But a log that continues the best candidate's loses nothing of it.
    best = _best([replica for replica in replicas if replica.continues(best)])
    equal = [replica.broker for replica in replicas if replica is not best and replica.end == best.end]
    likely = sum(replica.integrity is Integrity.LIKELY for replica in candidates)
    return Choice((best.broker, *equal), is_proven=bool(complete) or likely > 1)


def _is_dispensable(replica: Replica, replicas: Sequence[Replica]) -> bool:
    """Whether a log has lost its oldest records, and has no newer ones that can have been acknowledged."""
    if not replica.log.has_lost_head:
        return False
    whole = [each for each in replicas if not each.log.has_lost_head and each.integrity > Integrity.UNKNOWN]
    sure = [each.integrity for each in whole if each.includes(replica, replica.log.high_watermark)]
    return (
        Integrity.COMPLETE in sure or sure.count(Integrity.LIKELY) > 1 or any(each.end == replica.end for each in whole)
    )


def _best(replicas: Collection[Replica]) -> Replica:
    def rank(replica: Replica) -> tuple[int, ...]:
        # Records below a high watermark were committed, whatever their epoch.
        committed = max(
            other.log.high_watermark for other in replicas if replica.includes(other, other.log.high_watermark)
        )
        return committed, *replica.end, replica.integrity

    return max(replicas, key=rank)
