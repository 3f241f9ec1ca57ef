"""The open transactions that may hang, in the partitions that this broker leads.

A partition has one open transaction for each producer. So the records or the marker of the producer's next transaction
would decide a hanging one, too. They are refused with a retriable error until the hanging one has its own marker.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.kafka.transactions.hanging import OpenTransaction
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.log.producer_state.producers import Producers
    from corral.kafka.protocol.messages.transactions import WritableTxnMarker
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas

_FIRST_PAUSE_S: Final = 0.5
_PAUSE_MAX_S: Final = 30.0
_UNPROVEN_HOLD_S: Final = 30.0
"""The longest wait of a marker for the journal to be read. Most of these markers are right."""


@dataclass(slots=True, eq=False)
class Suspect:
    """An open transaction that the leader asks the coordinator about, until it ends."""

    partition: Partition
    transaction: OpenTransaction
    due_s: float = 0.0
    """When to ask next, by the event loop's clock."""
    backoff: Backoff = field(default_factory=lambda: Backoff(_FIRST_PAUSE_S, _PAUSE_MAX_S))
    is_live: bool = False
    """Whether the journal has shown that the coordinator is going to end it."""
    is_hanging: bool = False
    """Whether the coordinator has gone on without it. Then only a marker with its own epoch may end it."""
    is_unproven: bool = False
    """Whether it was open at an unclean stop, and the journal is not read yet. Any marker may be another's then."""
    is_disputed: bool = False
    """Whether it is undecided, and the coordinator sends a marker that may belong to another transaction."""
    follows_power_failure: bool = False
    """Whether it was open when the logs may have lost their ends."""
    rivals: frozenset[bool] = frozenset()
    """Whether it is committed, for each way in which it may be another than the live one."""
    held_since_s: float | None = None
    is_overdue: bool = False
    """Whether it has been open for longer than ``transaction.max.timeout.ms``."""
    transactional_id: str | None = None
    problem: str = ""
    """Why an operator has to end it; empty if the broker still may."""

    @property
    def is_open(self) -> bool:
        """Whether this broker still leads the partition, and the transaction has no marker."""
        current = open_transaction(self.partition, self.transaction.producer_id)
        return self.partition.is_leader and current == self.transaction


def open_transaction(partition: Partition, producer_id: int) -> OpenTransaction | None:
    """The transaction that a producer has open in a partition."""
    producer = partition.log.producers.get(producer_id)
    if producer is None or producer.transaction_start is None:
        return None
    return OpenTransaction((partition.topic, partition.index), producer_id, producer.epoch, producer.transaction_start)


def open_transactions(key: PartitionKey, producers: Producers) -> list[OpenTransaction]:
    """All open transactions of a partition."""
    return [
        OpenTransaction(key, producer_id, producer.epoch, start_offset)
        for producer_id, start_offset in producers.open_starts.items()
        if (producer := producers.get(producer_id)) is not None
    ]


class SuspectTransactions:
    """The suspects, and what they hold back. ``hanging_transactions.py`` ends them."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self.by_producer: dict[tuple[PartitionKey, int], Suspect] = {}
        self.changed = asyncio.Event()
        """Set when a suspect is new, or urgent."""

    def add(self, partition: Partition, transaction: OpenTransaction, due_s: float = 0.0) -> Suspect:
        """Suspect a transaction, unless it is suspected already."""
        key = transaction.partition, transaction.producer_id
        suspect = self.by_producer.get(key)
        if suspect is None or (suspect.partition, suspect.transaction) != (partition, transaction):
            suspect = self.by_producer[key] = Suspect(partition, transaction, due_s)
            self.changed.set()
        return suspect

    def undecided(self) -> list[Suspect]:
        """The transactions that an operator has to end."""
        return [suspect for suspect in self.by_producer.values() if suspect.problem and suspect.is_open]

    def has_open(self, keys: Iterable[PartitionKey], producer_id: int) -> bool:
        """Whether a producer has an open transaction in any of some partitions, which this broker has."""
        topics = self._replicas.topics
        # Each transaction passes here, and a generator would take twice as long.
        for topic, index in keys:  # noqa: SIM110
            if producer_id in topics[topic][index].log.producers.open_starts:
                return True
        return False

    # Bypassed by C
    def has_older(self, key: PartitionKey, producer: tuple[int, int]) -> bool:
        """Whether a partition has an open transaction from an earlier epoch of a producer."""
        partition = self._replicas.find(*key)
        known = None if partition is None else partition.log.producers.get(producer[0])
        return known is not None and known.transaction_start is not None and known.epoch < producer[1]

    # Bypassed by C, which calls `TransactionAdmission.admit_at_once`
    def holds_records(self, key: PartitionKey, producer: tuple[int, int]) -> bool:
        """Whether records have to wait although the coordinator has admitted them.

        The coordinator admits a new epoch only after all markers of the old one, so an older transaction hangs.
        """
        partition = self._replicas.find(*key)
        if partition is None or not self.has_older(key, producer):
            return False
        transaction = open_transaction(partition, producer[0])
        assert transaction is not None
        self._found_hanging(self.add(partition, transaction))
        return True

    def holds_marker(self, key: PartitionKey, marker: WritableTxnMarker) -> bool:
        """Whether a marker has to wait, because it belongs to a later transaction than the open one."""
        suspect = self.by_producer.get((key, marker.producer_id))
        if suspect is None or not suspect.is_open:
            return False
        if suspect.is_unproven:
            now_s = asyncio.get_running_loop().time()
            if suspect.held_since_s is None:
                suspect.held_since_s = suspect.due_s = now_s
                self.changed.set()
            if now_s - suspect.held_since_s < _UNPROVEN_HOLD_S:
                return True
        if suspect.is_live and suspect.rivals - {marker.transaction_result}:
            self._found_hanging(suspect)
            suspect.is_disputed = True
            return True
        if suspect.is_disputed and not _may_be_operators(marker, suspect.partition):
            return True
        # The end of a transaction may raise the epoch by one.
        if marker.producer_epoch > suspect.transaction.epoch + 1 and not suspect.is_live:
            self._found_hanging(suspect)
        return suspect.is_hanging and marker.producer_epoch > suspect.transaction.epoch

    def _found_hanging(self, suspect: Suspect) -> None:
        if not suspect.is_hanging:
            suspect.is_hanging, suspect.is_live, suspect.due_s = True, False, 0.0
            suspect.backoff.reset()
            self.changed.set()


def _may_be_operators(marker: WritableTxnMarker, partition: Partition) -> bool:
    """An operator's marker comes in a request, which names topics, and has the coordinator epoch that the log knows."""
    producer = partition.log.producers.get(marker.producer_id)
    return bool(marker.topics) and (producer is None or marker.coordinator_epoch <= max(producer.coordinator_epoch, 0))
