"""What a partition remembers of idempotent and transactional producers.

A producer numbers its batches. The last five of each producer are remembered, so that a batch that is sent again is
recognised, and one that comes out of order is refused. An open transaction is remembered by its first offset:
``read_committed`` consumers read only up to the first one.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from corral.kafka.log.errors import AppendError
from corral.kafka.log.producer_state.transaction_index import AbortedTransaction
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import CODEC_MASK, BatchHeader, read_records
from corral.system.native import NATIVE, Shared, shared_with_c

SEQUENCES: Final = 2**31
"""Sequence numbers run from 0 to this minus one, then from 0 again."""
KEPT_BATCHES: Final = 5
"""A producer has at most this many requests in flight, so an older batch cannot come again."""
NO_SEQUENCE: Final = -1
NO_EPOCH: Final = -1

_MARKER_KEY: Final = struct.Struct(">hh")
_MARKER_VALUE: Final = struct.Struct(">hi")
_USUAL_MARKER: Final = struct.Struct(">22xB34x11sh3siB")
_USUAL_MARKER_BYTES: Final = (b"\0\0\0\1\x20\0\0\0\x08\0\0", b"\x0c\0\0", 0)
"""What every broker writes around the type and the coordinator epoch: one record, version 0, no headers."""
_ABORT: Final = 0
_COMMIT: Final = 1


@shared_with_c("WRITTEN")
class WrittenBatch(NamedTuple):
    """A batch that a producer has written to the partition."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int
    timestamp: int


class Marker(NamedTuple):
    """The control record that ends a transaction."""

    is_commit: bool
    coordinator_epoch: int


@shared_with_c("ENDED")
class EndedTransaction(NamedTuple):
    producer_id: int
    first_offset: int
    last_offset: int
    """The offset of the marker."""
    is_aborted: bool


@shared_with_c("in_producer")
class Producer:
    """One producer as the partition knows it."""

    __slots__ = ("batches", "coordinator_epoch", "epoch", "last_timestamp", "transaction_start")

    def __init__(
        self,
        epoch: int = NO_EPOCH,
        last_timestamp: int = -1,
        coordinator_epoch: int = -1,
        transaction_start: int | None = None,
        batches: Iterable[WrittenBatch] = (),
    ) -> None:
        self.epoch: Shared[int] = epoch
        self.last_timestamp: Shared[int] = last_timestamp
        self.coordinator_epoch: Shared[int] = coordinator_epoch
        self.transaction_start: Shared[int | None] = transaction_start
        self.batches: Shared[list[WrittenBatch]] = list(batches)

    @property
    def last_sequence(self) -> int:
        return self.batches[-1].last_sequence if self.batches else NO_SEQUENCE


@shared_with_c("in_producers")
class Producers:
    """All producers of one partition, by producer id."""

    __slots__ = ("_by_id", "_ended", "_open", "has_expired")

    def __init__(self, producers: Iterable[tuple[int, Producer]] = ()) -> None:
        self._by_id: Shared[dict[int, Producer]] = dict(producers)
        starts = [
            (each.transaction_start, key) for key, each in self._by_id.items() if each.transaction_start is not None
        ]
        # Transactions begin in the order of their offsets, so the first one of this dictionary is the oldest.
        self._open: Shared[dict[int, int]] = {key: start for start, key in sorted(starts)}
        self._ended: Shared[list[EndedTransaction]] = []
        """Ended by a marker that is not replicated yet: it may be lost with this leader."""
        self.has_expired = False
        """Whether :meth:`expire` has forgotten a producer."""

    def __len__(self) -> int:
        return len(self._by_id)

    def __iter__(self) -> Iterator[tuple[int, Producer]]:
        return iter(self._by_id.items())

    # Bypassed by C
    def get(self, producer_id: int) -> Producer | None:
        return self._by_id.get(producer_id)

    @property
    def open_starts(self) -> Mapping[int, int]:
        """The first offset of each open transaction, by producer id."""
        return self._open

    # Bypassed by C
    @property
    def first_unstable_offset(self) -> int | None:
        """The first offset of a transaction that is open, or whose end is not replicated yet."""
        if not (self._open or self._ended):
            return None
        starts = [each.first_offset for each in self._ended]
        if self._open:
            starts.append(next(iter(self._open.values())))
        return min(starts, default=None)

    # Twin in C: is_next_batch in native/broker/producer_state.c
    def check(self, header: BatchHeader, *, must_begin: bool = False) -> WrittenBatch | None:
        """Check a batch of a client. Returns the earlier batch if this one repeats it; raises AppendError.

        ``must_begin``: a producer that is not known here has to begin with sequence number 0.
        """
        producer = self._by_id.get(header.producer_id)
        sequence = header.base_sequence
        if header.producer_epoch < NO_EPOCH:
            raise AppendError(
                ErrorCode.INVALID_PRODUCER_EPOCH, f"{header.producer_epoch} is not a valid producer epoch"
            )
        if producer is None or producer.epoch == NO_EPOCH:
            if must_begin and sequence:
                raise _out_of_order(header, "is not the first of a producer that this partition does not know")
            return None
        if header.producer_epoch != producer.epoch:
            self.check_epoch(header)
            if sequence:
                raise _out_of_order(header, "is not the first of a new producer epoch")
        else:
            last = NO_SEQUENCE
            if producer.batches:
                last_sequence = (sequence + header.last_offset_delta) % SEQUENCES
                for written in producer.batches:
                    if written.first_sequence == sequence and written.last_sequence == last_sequence:
                        if _is_of_another_instance(header, written, producer.transaction_start):
                            raise _out_of_order(header, "begins a producer epoch that has had a transaction already")
                        return written
                last = producer.batches[-1].last_sequence
            if sequence != (last + 1) % SEQUENCES:
                raise _out_of_order(header, f"does not follow {last}")
        if producer.transaction_start is not None and not header.is_transactional:
            raise AppendError(
                ErrorCode.INVALID_TXN_STATE,
                f"Producer {header.producer_id} has an open transaction, but this batch does not belong to one",
            )
        return None

    # Bypassed by C
    def check_epoch(self, header: BatchHeader) -> None:
        """Raises AppendError if the producer of a batch is fenced."""
        producer = self._by_id.get(header.producer_id)
        if producer is not None and header.producer_epoch < producer.epoch:
            raise AppendError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"Epoch {header.producer_epoch} of producer {header.producer_id} is older than its current epoch "
                f"{producer.epoch}",
            )

    def leaves_gap(self, header: BatchHeader) -> bool:
        """Whether a batch skips sequence numbers, as far as this partition remembers its producer."""
        producer = self._by_id.get(header.producer_id)
        if producer is None or header.producer_epoch > producer.epoch:
            return header.producer_id >= 0 and header.base_sequence > 0
        skipped = (header.base_sequence - producer.last_sequence - 1) % SEQUENCES
        return header.producer_epoch == producer.epoch and 0 < skipped < SEQUENCES // 2

    # Twin in C: is_valid_commit in native/broker/producer_state.c
    def check_marker(self, header: BatchHeader, marker: Marker, *, must_raise_epoch: bool = False) -> None:
        """Check the end of a transaction. Raises AppendError if an old coordinator or producer epoch sends it.

        ``must_raise_epoch``: in the second transaction protocol each end has an epoch of its own.
        """
        producer = self._by_id.get(header.producer_id)
        if producer is None:
            return
        is_repeated = producer.epoch == header.producer_epoch and producer.transaction_start is None
        if header.producer_epoch < producer.epoch or (
            must_raise_epoch and header.producer_epoch == producer.epoch and not is_repeated
        ):
            raise AppendError(
                ErrorCode.INVALID_PRODUCER_EPOCH,
                f"Epoch {header.producer_epoch} of the transaction's end is too old: producer {header.producer_id} has "
                f"epoch {producer.epoch}",
            )
        if marker.coordinator_epoch < producer.coordinator_epoch:
            raise AppendError(
                ErrorCode.TRANSACTION_COORDINATOR_FENCED,
                f"Coordinator epoch {marker.coordinator_epoch} is older than {producer.coordinator_epoch}",
            )

    # Twin in C: note_in_producer in native/broker/producer_state.c
    def written(self, header: BatchHeader, first_offset: int, last_offset: int) -> None:
        """Note a batch with data that is in the log now."""
        producer_id = header.producer_id
        producer = self._by_id.get(producer_id)
        if producer is None:
            producer = self._by_id[producer_id] = Producer()
        if header.producer_epoch != producer.epoch:
            producer.epoch = header.producer_epoch
            producer.batches.clear()
        sequence = header.base_sequence
        last_sequence = (sequence + header.last_offset_delta) % SEQUENCES if sequence >= 0 else sequence
        batches = producer.batches
        if len(batches) >= KEPT_BATCHES:
            del batches[0]
        producer.last_timestamp = header.max_timestamp
        batches.append(WrittenBatch(sequence, last_sequence, first_offset, last_offset, header.max_timestamp))
        if producer.transaction_start is None and header.is_transactional:
            producer.transaction_start = self._open[producer_id] = first_offset

    # Twin in C: end_transaction in native/broker/producer_state.c
    def ended(self, header: BatchHeader, marker: Marker, offset: int) -> EndedTransaction | None:
        """Note the end of a transaction at an offset. None if the producer had none here."""
        producer_id = header.producer_id
        producer = self._by_id.get(producer_id)
        if producer is None:
            producer = self._by_id[producer_id] = Producer()
        if header.producer_epoch != producer.epoch:
            producer.epoch = header.producer_epoch
            producer.batches.clear()
        producer.coordinator_epoch = marker.coordinator_epoch
        producer.last_timestamp = header.max_timestamp
        start = producer.transaction_start
        if start is None:
            return None
        producer.transaction_start = None
        del self._open[producer_id]
        ended = EndedTransaction(producer_id, start, offset, not marker.is_commit)
        self._ended.append(ended)
        return ended

    # Twin in C: write_aborted in native/broker/producer_replay.c
    def aborted(self, ended: EndedTransaction) -> AbortedTransaction:
        """The entry of the transaction index for a transaction that has ended just now."""
        # Whether the marker is replicated does not count here.
        stable = next(iter(self._open.values()), ended.last_offset + 1)
        return AbortedTransaction(ended.producer_id, ended.first_offset, ended.last_offset, stable)

    # Twin in C: forget_replicated_transactions in native/broker/producer_state.c
    def replicated_to(self, high_watermark: int) -> None:
        """The ends of transactions below this offset cannot be lost any more."""
        if self._ended:
            self._ended = [each for each in self._ended if each.last_offset >= high_watermark]

    def expire(self, now_ms: int, expiration_ms: int) -> None:
        """Forget the producers that have written nothing for so long and have no open transaction."""
        old = [
            key
            for key, each in self._by_id.items()
            if each.transaction_start is None and now_ms - each.last_timestamp >= expiration_ms
        ]
        for key in old:
            del self._by_id[key]
            self.has_expired = True


# Bypassed by C
def read_marker(batch: bytes | memoryview) -> Marker | None:
    """The end of a transaction in a control batch; None for control records of other kinds.

    None also if compaction has left only the header. Raises ProtocolError if the batch is not well-formed.
    """
    if len(batch) == _USUAL_MARKER.size:
        codec, records, kind, value, coordinator_epoch, headers = _USUAL_MARKER.unpack(batch)
        if not codec & CODEC_MASK and (records, value, headers) == _USUAL_MARKER_BYTES and kind in (_ABORT, _COMMIT):
            return Marker(kind == _COMMIT, coordinator_epoch)
    record = next(read_records(batch), None)
    if record is None:
        return None
    key, value = record.key or b"", record.value or b""
    if len(key) < _MARKER_KEY.size or len(value) < _MARKER_VALUE.size:
        raise ProtocolError("a control record is too short")
    kind = _MARKER_KEY.unpack_from(key)[1]
    if kind not in (_ABORT, _COMMIT):
        return None
    return Marker(kind == _COMMIT, _MARKER_VALUE.unpack_from(value)[1])


def _is_of_another_instance(header: BatchHeader, written: WrittenBatch, transaction_start: int | None) -> bool:
    """Whether a batch only seems to repeat the first one of its epoch, whose transaction has ended.

    A coordinator that has lost records in a power failure can give an epoch out again.
    """
    has_ended = header.is_transactional and (transaction_start is None or written.first_offset < transaction_start)
    return has_ended and header.base_sequence == 0 and header.max_timestamp != written.timestamp


def _out_of_order(header: BatchHeader, reason: str) -> AppendError:
    return AppendError(
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        f"Sequence number {header.base_sequence} of producer {header.producer_id} {reason}",
    )


if NATIVE is not None:
    # See ``native/broker/producer_state.c``.
    NATIVE.use_broker_objects(EndedTransaction=EndedTransaction, WrittenBatch=WrittenBatch)
