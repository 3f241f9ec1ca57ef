"""Compares the logs of all replicas with each other while they change, and notes who leads.

What a leader has below its high watermark is replicated: from then on every leader must have it, and every replica has
the same there.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.metadata.internal_topics import INTERNAL_TOPICS
from corral.kafka.records.batch import HEADER_BYTES, BatchHeader
from corral.simulation.kafka.invariants import Invariant
from corral.simulation.kafka.testimony import TOPIC

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from corral.kafka.replication.partition import Partition
    from corral.simulation.kafka.computers import BrokerComputer
    from corral.simulation.kafka.elections import Elections
    from corral.simulation.kafka.invariants import Broke
    from corral.simulation.kafka.testimony import Sent

Key = tuple[bytes, int]
"""The id of a topic, and the number of a partition."""

_READ_BYTES: Final = 16 << 10
_STEPS_BETWEEN_LOOKS: Final = 4


class Batch(NamedTuple):
    """What makes two batches the same. The checksum covers the records, and who has produced them."""

    next_offset: int
    leader_epoch: int
    checksum: int


class Term(NamedTuple):
    """A leader in its epoch."""

    host: str
    epochs: list[tuple[int, int]]
    """Those of its log when it began, with their first offsets. Its own is the last."""


class _Replicated:
    """What all replicas of a partition must have."""

    __slots__ = ("batches", "end_offset", "leaders", "losses")

    def __init__(self) -> None:
        self.batches: dict[int, Batch] = {}
        """By their first offsets."""
        self.end_offset = 0
        self.leaders: dict[int, Term] = {}
        """By epoch."""
        self.losses: dict[int, int] = {}
        """By epochs whose leaders were not in sync: from which offset on they lacked what was replicated."""


class _Seen:
    """How far the log of one replica was compared."""

    __slots__ = ("high_watermark", "leader_epoch", "losses", "place")

    def __init__(self) -> None:
        self.high_watermark = 0
        self.leader_epoch = -1
        self.losses = 0
        """How many losses the replica has already followed."""
        self.place: tuple[str, int, int] = ("", 0, 0)
        """A segment, a position in it, and the offset of the batch there."""


class ReplicaLedger:
    """See the module. :meth:`look` is called after each step of a broker."""

    def __init__(self, broke: Broke, elections: Elections, *, compacts: bool = False) -> None:
        """``compacts``: each replica of a coordinator's topic may have removed other records."""
        self._broke = broke
        self._compacts = compacts
        self._elections = elections
        self._replicated: dict[Key, _Replicated] = {}
        self._seen: dict[Partition, _Seen] = {}
        self._steps = 0
        self._names: dict[bytes, str] = {}
        """The topics, by their ids."""

    def look(self, computer: BrokerComputer) -> None:
        """Compare what is new on a broker."""
        self._steps += 1
        if self._steps % _STEPS_BETWEEN_LOOKS:
            return
        program = computer.program
        if program is None or program.broker is None:
            return
        seen_replicas = self._seen
        for partition in program.broker.replicas:
            seen = seen_replicas.get(partition)
            if seen is None:
                seen = seen_replicas[partition] = _Seen()
            if partition.leader_epoch != seen.leader_epoch:
                if partition.leader_epoch < seen.leader_epoch:
                    self._broke(
                        Invariant.ONE_LEADER,
                        f"{computer.host.name} goes back from epoch {seen.leader_epoch} of {partition!r} to"
                        f" {partition.leader_epoch}",
                    )
                    return
                seen.leader_epoch = partition.leader_epoch
                if partition.is_leader:
                    self._begin_epoch(computer.host.name, partition)
            if partition.log.high_watermark != seen.high_watermark:
                self._compare(computer.host.name, partition, seen)

    def _of(self, partition: Partition) -> _Replicated:
        self._names[partition.topic_id] = partition.topic
        return self._replicated.setdefault((partition.topic_id, partition.index), _Replicated())

    def may_be_lost(self, sent: Sent) -> bool:
        """Whether a record may be missing although it was acknowledged: another leader has begun without it.

        If the producer waited for all replicas in sync, that leader was not one of them.
        """
        assert sent.offset is not None
        for (topic_id, index), replicated in self._replicated.items():
            if index != sent.partition or self._names[topic_id] != TOPIC:
                continue
            if any(epoch > sent.leader_epoch and start <= sent.offset for epoch, start in replicated.losses.items()):
                return True
            if not sent.waits_for_all:
                later = [term for epoch, term in replicated.leaders.items() if epoch > sent.leader_epoch]
                return any(_lacks(each, sent, sent.offset, replicated.leaders) for each in later)
        return False

    def _begin_epoch(self, host: str, partition: Partition) -> None:
        """A replica begins to lead."""
        replicated = self._of(partition)
        epoch = partition.leader_epoch
        other = replicated.leaders.setdefault(epoch, Term(host, partition.log.leader_epochs.entries)).host
        if other != host:
            self._broke(Invariant.ONE_LEADER, f"{host} and {other} both lead {partition!r} in epoch {epoch}")
        if epoch < max(replicated.leaders):
            # The message was late: the next leader has begun, and this one can replicate nothing any more.
            return
        if partition.topic == TOPIC and self._was_unclean(partition.index, epoch, replicated):
            self._note_loss(partition, replicated)
            return
        if partition.log.end_offset < replicated.end_offset:
            self._broke(
                Invariant.COMPLETE_LEADER,
                f"{host} leads {partition!r} in epoch {epoch} with records up to offset"
                f" {partition.log.end_offset}, but those before {replicated.end_offset} were replicated",
            )
            return
        last = max((each for each in replicated.batches if each < replicated.end_offset), default=None)
        if last is not None and last >= partition.log.start_offset:
            self._check_batches(host, partition, replicated, _Seen(), last, replicated.end_offset)

    def _was_unclean(self, index: int, epoch: int, replicated: _Replicated) -> bool:
        """Whether a leader was not in sync, in this epoch or in one before that nobody has seen."""
        known = max(replicated.losses, default=-1)
        return any(known < each <= epoch for each in self._elections.unclean[index])

    def _note_loss(self, partition: Partition, replicated: _Replicated) -> None:
        """From now on the log of this leader counts: forget what it does not have."""
        own = dict(_read_batches(partition.log.directory, _Seen(), 0, partition.log.end_offset))
        kept = 0
        for offset, batch in replicated.batches.items():
            if own.get(offset) != batch:
                break
            kept = batch.next_offset
        replicated.losses[partition.leader_epoch] = kept
        replicated.batches = {offset: batch for offset, batch in replicated.batches.items() if offset < kept}
        replicated.end_offset = kept

    def _compare(self, host: str, partition: Partition, seen: _Seen) -> None:
        """The high watermark of a replica has changed."""
        high_watermark = partition.log.high_watermark
        replicated = self._of(partition)
        if len(replicated.losses) > seen.losses:
            if not _has_followed(partition, replicated):
                return
            seen.losses = len(replicated.losses)
            seen.place = "", 0, 0
            seen.high_watermark = min(seen.high_watermark, high_watermark, *replicated.losses.values())
        if high_watermark < seen.high_watermark:
            self._broke(
                Invariant.HIGH_WATERMARK,
                f"that of {partition!r} on {host} goes back from {seen.high_watermark} to {high_watermark}",
            )
            return
        start = max(seen.high_watermark, partition.log.start_offset)
        seen.high_watermark = high_watermark
        self._check_batches(host, partition, replicated, seen, start, high_watermark)

    def _check_batches(
        self, host: str, partition: Partition, replicated: _Replicated, seen: _Seen, start: int, end: int
    ) -> None:
        if self._compacts and partition.topic in INTERNAL_TOPICS:
            replicated.end_offset = max(replicated.end_offset, end)
            return
        for offset, batch in _read_batches(partition.log.directory, seen, start, end):
            # A leader may have ended in the same step in which it told others, so a follower may be the first.
            if offset >= replicated.end_offset:
                replicated.batches[offset] = batch
                replicated.end_offset = batch.next_offset
            elif replicated.batches.get(offset) != batch:
                self._broke(
                    Invariant.EQUAL_REPLICAS,
                    f"{host} has {batch} at offset {offset} of {partition!r}, others {replicated.batches.get(offset)}",
                )
                return


def _lacks(term: Term, sent: Sent, offset: int, leaders: dict[int, Term]) -> bool:
    """Whether a leader has begun without a record: what its log has at the offset, if anything, is of another leader.

    That may even be an older one, whose records nobody else had when the record was written.
    """
    epoch = max((each for each, start in term.epochs if start <= offset), default=None)
    return epoch in leaders and leaders[epoch].host != f"broker-{sent.leader}"


def _has_followed(partition: Partition, replicated: _Replicated) -> bool:
    """Whether a replica has given up what leaders that were not in sync did not have."""
    newest = partition.log.leader_epochs.latest or 0
    return all(newest >= epoch or partition.log.end_offset <= kept for epoch, kept in replicated.losses.items())


def _read_batches(directory: Path, seen: _Seen, start: int, end: int) -> Iterator[tuple[int, Batch]]:
    """The batches between two offsets. Files are read past the program, which must not notice."""
    name, position, offset = seen.place
    if not name or offset > start:
        bases = sorted(int(path.stem) for path in directory.glob("*.log"))
        name, position = f"{bases[max(bisect_right(bases, start) - 1, 0)]:020}.log", 0
    while offset < end:
        with (directory / name).open("rb", buffering=0) as file:
            data = os.pread(file.fileno(), _READ_BYTES, position)
        at = 0
        while at + HEADER_BYTES <= len(data):
            header = BatchHeader.at(data, at)
            offset = header.last_offset + 1
            if header.base_offset >= end:
                break
            at += header.size
            if header.base_offset >= start:
                yield header.base_offset, Batch(offset, header.leader_epoch, header.crc)
            if offset >= end:
                break
        if not at:
            following = sorted(path.name for path in directory.glob("*.log") if path.name > name)
            if not following:
                return
            name, position = following[0], 0
            continue
        position += at
    seen.place = name, position, offset
