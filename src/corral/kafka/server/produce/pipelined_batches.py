"""Gives the batches that are in flight behind a refused batch the same retriable error, so all are sent again.

A broker may refuse one batch of an idempotent producer and be ready for the next, for example as the new leader. If the
log did not know the producer, it would accept that next batch, and the first would be lost (KAFKA-15591). Otherwise it
would report OUT_OF_ORDER_SEQUENCE_NUMBER. Then librdkafka bumps its epoch for all partitions, and its retries are no
longer recognised as duplicates (librdkafka's issue 4953).

The first batch may also have gone to another leader, or have been truncated. So a batch of an unknown producer that
does not begin at sequence number 0 gets a retriable error once. A client retries its oldest batch first: either the
missing one comes then, or the refused batch was the oldest, as after a topic was created again. Demanding 0 with
OUT_OF_ORDER_SEQUENCE_NUMBER would be a fatal error for such a producer in librdkafka.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import weakref
from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from corral.kafka.log.producer_state.producers import SEQUENCES
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import HEADER_BYTES, BatchHeader

if TYPE_CHECKING:
    from collections.abc import Hashable

    from corral.kafka.log.producer_state.producers import Producers
    from corral.kafka.replication.partition import Partition
    from corral.kafka.server.network.connection import Connection
    from corral.kafka.server.produce.codec import PartitionData

_TEMPORARY_ERRORS: Final = frozenset(
    {
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
_IN_FLIGHT_RECORDS_MAX: Final = 1 << 26
"""No producer has this many records in flight, so its first batch was acknowledged before a later sequence number."""
_REFUSALS_MAX: Final = 10_000
"""About 4 MB. An entry is needed only until the next requests of its connection are read."""


class PipelinedBatches:
    """The last refusal for each connection, partition and producer."""

    def __init__(self) -> None:
        self._refusals: OrderedDict[Hashable, tuple[int, ErrorCode]] = OrderedDict()
        """The sequence number after the refused batch, and the error."""
        self._starts: OrderedDict[Hashable, int] = OrderedDict()
        """For unknown producers, the sequence number with which each has tried to begin in a leader epoch."""

    def note_refusal(self, connection: Connection, data: PartitionData, code: int) -> None:
        """A batch was not appended."""
        if code not in _TEMPORARY_ERRORS or (header := _idempotent_header(data)) is None:
            return
        key = _key(connection, data, header)
        self._refusals[key] = (header.base_sequence + header.last_offset_delta + 1) % SEQUENCES, ErrorCode(code)
        self._refusals.move_to_end(key)
        if len(self._refusals) > _REFUSALS_MAX:
            self._refusals.popitem(last=False)

    def error_for(self, connection: Connection, data: PartitionData, producers: Producers) -> ErrorCode:
        """The error of the preceding batch, if the log still lacks that batch.

        Refusing this batch replaces the entry, so a producer that never fills the gap is not refused for ever.
        """
        if not self._refusals or (header := _idempotent_header(data)) is None or not producers.leaves_gap(header):
            return ErrorCode.NONE
        sequence, code = self._refusals.get(_key(connection, data, header), (None, ErrorCode.NONE))
        return code if sequence == header.base_sequence else ErrorCode.NONE

    def may_overtake(self, partition: Partition, data: PartitionData) -> bool:
        """Whether a batch may be ahead of its producer's first one. False when the producer repeats it."""
        header, producers = _idempotent_header(data), partition.log.producers
        if header is None or not 0 < header.base_sequence < _IN_FLIGHT_RECORDS_MAX:
            return False
        if producers.get(header.producer_id) is not None:
            return False
        # The first leader has had every batch. If it may have forgotten the producer, that explains the gap.
        if partition.leader_epoch == 0 and (producers.has_expired or partition.log.start_offset):
            return False
        key = weakref.ref(partition), partition.leader_epoch, header.producer_id, header.producer_epoch
        if self._starts.get(key) == header.base_sequence:
            return False
        self._starts[key] = header.base_sequence
        if len(self._starts) > _REFUSALS_MAX:
            self._starts.popitem(last=False)
        return True


def _idempotent_header(data: PartitionData) -> BatchHeader | None:
    if data.batch is None or len(data.batch) < HEADER_BYTES:
        return None
    header = BatchHeader.at(data.batch)
    return header if header.producer_id >= 0 else None


def _key(connection: Connection, data: PartitionData, header: BatchHeader) -> Hashable:
    # The name of an unknown topic may be very long, so only its hash is kept.
    topic = hash(data.topic or data.topic_id)
    return weakref.ref(connection), topic, data.partition, header.producer_id, header.producer_epoch
