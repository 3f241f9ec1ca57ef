"""Decides how a hanging transaction has ended, from the coordinator's journal and the partition's log. No I/O.

A transaction hangs when it is open in a partition and its coordinator will send no marker. A power failure does that in
two ways. The journal may have lost the transaction, which then was never committed. Or the partition may have lost the
marker, which may have been a commit.

In transaction version 2 each transaction has an epoch of its own, which tells the two apart. Older producers use one
epoch for many transactions, so these are counted on both sides. An earlier failure may have taken some
from one side only, so a count that spans an election ends no transaction. A single replica keeps its leader epoch
through a restart. There the times have to agree with the count, but they never decide.

A count is often ambiguous, because compaction has removed its beginning. The coordinator's live transaction is then the
usual explanation. After a power failure, its marker has to be right for each other one that the times leave possible.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import NamedTuple

from corral.kafka.protocol.partitions import PartitionKey
from corral.kafka.transactions.transaction import ENDING, EPOCH_MAX, SECOND_PROTOCOL, State, Transaction


class OpenTransaction(NamedTuple):
    """A transaction as a partition knows it."""

    partition: PartitionKey
    producer_id: int
    epoch: int
    start_offset: int


class Verdict(enum.Enum):
    """What the leader does about an open transaction."""

    LIVE = enum.auto()
    """The coordinator is going to end it."""
    COMMIT = enum.auto()
    ABORT = enum.auto()
    FORGOTTEN = enum.auto()
    """The coordinator has no record of it. It is aborted, and its producer is fenced."""
    UNDECIDED = enum.auto()


class EarlierMarkers(NamedTuple):
    """What a partition's log has of a producer epoch before the open transaction."""

    with_records: int
    """Markers that have ended records."""
    total: int
    """All markers. A transaction may have no records here, and a coordinator may repeat a marker."""
    has_all_records: bool
    """Whether the count began no later than the epoch's first batch."""
    has_whole_log: bool
    """Whether it began at offset 0."""
    spans_election: bool = False
    """Whether the epoch's batches, up to the open transaction's first one, have more than one leader epoch."""
    last_ms: int | None = None
    """When the last marker was written."""
    created_ms: int = -1
    """When the topic was created. Earlier transactions have written to another topic with its name."""


@dataclass(slots=True)
class JournalHistory:
    """What ``__transaction_state`` has about one producer epoch and one partition. :meth:`add` takes it in order.

    Compaction removes the oldest records of a key first, so the journal has an unbroken end of the history.
    """

    transaction: OpenTransaction
    transactional_id: str | None = None
    """None if the journal does not have the producer."""
    is_complete: bool = True
    """Whether the history begins before the epoch's first transaction."""
    results: list[bool] = field(default_factory=list)
    """For each completed transaction with the partition, whether it was committed."""
    is_live: bool = False
    """Whether a transaction with the partition is not completed yet."""
    is_committing: bool = False
    """Whether the commit of that transaction is decided. The coordinator repeats its markers after a restart."""
    is_aborting: bool = False
    """Whether its abort is decided."""
    has_own_epoch: bool = False
    """Whether the last of :attr:`results` followed transaction version 2."""
    leader_epochs: set[int] = field(default_factory=set)
    """The journal's leader epochs in which the producer has got its epoch, or has added partitions."""
    starts_ms: list[int] = field(default_factory=list)
    """When the transactions of :attr:`results` began, and the live one."""
    ends_ms: list[int] = field(default_factory=list)
    """When their results were decided. The markers come later."""

    def add(self, transactional_id: str, state: Transaction, leader_epoch: int) -> None:
        """Take the next record of the journal, with the leader epoch of its batch."""
        wanted = self.transaction
        if state.producer_id == wanted.producer_id:
            epoch = state.epoch
        elif state.previous_producer_id == wanted.producer_id:
            # The record that completes an id's last transaction has the next id, with epoch 0.
            epoch = EPOCH_MAX + state.epoch
        else:
            return
        is_first, self.transactional_id = self.transactional_id is None, transactional_id
        is_completed = state.state in (State.COMPLETE_COMMIT, State.COMPLETE_ABORT)
        is_ending = state.state in ENDING
        # In version 2 the end of a transaction has the epoch of the next one.
        is_raised = state.client_version >= SECOND_PROTOCOL and (is_ending or is_completed)
        own_epoch = epoch - is_raised
        if epoch == wanted.epoch and state.state in (State.EMPTY, State.ONGOING):
            self.leader_epochs.add(leader_epoch)
        if is_first:
            self.is_complete = own_epoch < wanted.epoch or (epoch == wanted.epoch and state.state is State.EMPTY)
            # A completed transaction no longer names its partitions.
            self.is_live = is_completed and is_raised and own_epoch == wanted.epoch
            if state.state is State.PREPARE_ABORT and epoch == wanted.epoch + 1:
                # A timeout raises the epoch in both versions.
                own_epoch = wanted.epoch
        if state.state is State.ONGOING or is_ending:
            self.is_live |= own_epoch == wanted.epoch and wanted.partition in state.partitions
            self.is_committing = self.is_live and state.state is State.PREPARE_COMMIT and not is_raised
            self.is_aborting = self.is_live and state.state is State.PREPARE_ABORT
            self.starts_ms[len(self.results) :] = [state.started_ms] if self.is_live else []
            self.ends_ms[len(self.results) :] = [state.updated_ms] if self.is_live else []
            return
        # Only the completion counts: the coordinator disregards a record whose write has timed out.
        if self.is_live and is_completed:
            self.results.append(state.state is State.COMPLETE_COMMIT)
            self.has_own_epoch = is_raised and own_epoch == wanted.epoch
        self.is_live = self.is_committing = self.is_aborting = False
        del self.starts_ms[len(self.results) :], self.ends_ms[len(self.results) :]

    @property
    def is_ambiguous(self) -> bool:
        """Whether the open transaction may be one of several, so that the partition's markers have to tell."""
        return (self.is_committing or bool(self.results)) and not self.is_exact

    @property
    def is_exact(self) -> bool:
        """Whether the epoch had only one transaction, which is completed."""
        return self.has_own_epoch and len(self.results) == 1


def decide(
    history: JournalHistory, markers: EarlierMarkers, *, may_have_expired: bool, has_one_replica: bool = False
) -> Verdict:
    """How a transaction has ended.

    ``may_have_expired``: it is older than ``transactional.id.expiration.ms``. ``has_one_replica`` is about the journal.
    """
    known = [Verdict.COMMIT if is_commit else Verdict.ABORT for is_commit in history.results]
    if history.is_exact:
        return known[0]
    if not history.is_complete or (history.transactional_id is None and may_have_expired):
        return Verdict.LIVE if history.is_live else Verdict.UNDECIDED
    # The results of the epoch's transactions, in order. The last entry stands for all that come after the journal.
    results = [*known, Verdict.LIVE] if history.is_live else [*known]
    if not history.is_live or history.is_committing:
        results.append(Verdict.FORGOTTEN)
    counted = _counted_range(history, markers, len(results))
    possible = {results[index] for index in counted}
    if Verdict.LIVE in possible:
        return Verdict.LIVE
    is_in_doubt = _spans_election(history, markers)
    if has_one_replica and markers.last_ms is not None:
        # By the times, it is the first transaction that has begun after the last marker.
        earliest = sum(start_ms < markers.last_ms for start_ms in history.starts_ms)
        latest = sum(start_ms <= markers.last_ms for start_ms in history.starts_ms)
        is_in_doubt |= earliest >= counted.stop or latest < counted.start
    if is_in_doubt:
        possible = set(results)
    if len(possible) == 1:
        return possible.pop()
    return Verdict.UNDECIDED if possible & {Verdict.COMMIT, Verdict.LIVE} else Verdict.ABORT


def rival_results(history: JournalHistory, markers: EarlierMarkers) -> frozenset[bool]:
    """Whether the open transaction is committed, for each way in which it may be another than the live one."""
    live = len(history.results)
    count = live + 1 + history.is_committing
    is_counted = history.is_complete and not _spans_election(history, markers)
    possible = _counted_range(history, markers, count) if is_counted else range(count)
    # A marker follows the end of its transaction, and precedes the next start. The middle allows for unequal clocks.
    middles_ms = [(start + end) / 2 for start, end in zip(history.starts_ms, history.ends_ms, strict=True)]
    since_ms = markers.created_ms if markers.last_ms is None else markers.last_ms
    rivals = {
        is_commit
        for index, (is_commit, middle_ms) in enumerate(zip(history.results, middles_ms, strict=False))
        if index in possible and since_ms <= middle_ms
    }
    # The marker of the live transaction is there already if the journal has lost the next one.
    if live + 1 in possible and markers.last_ms is not None and markers.last_ms > middles_ms[-1]:
        rivals.add(False)
    return frozenset(rivals)


def _counted_range(history: JournalHistory, markers: EarlierMarkers, count: int) -> range:
    """Which of the epoch's ``count`` transactions the open one can be."""
    last = count - 1
    first = min(markers.with_records, last)
    if markers.has_all_records:
        # Transactions before the first batch have no records here. A producer commits no such transaction, unless it
        # has begun its sequence numbers again in a topic that was created again.
        uncounted = sum(start_ms < markers.created_ms for start_ms in history.starts_ms)
        if not markers.has_whole_log:
            uncounted += [*history.results[uncounted:], True].index(True)
        last = min(markers.total + uncounted, last)
    return range(first, last + 1)


def _spans_election(history: JournalHistory, markers: EarlierMarkers) -> bool:
    return markers.spans_election or len(history.leader_epochs) > 1
