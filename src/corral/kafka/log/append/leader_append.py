"""A leader's append: checks a batch against the state of its producer, assigns its offsets and writes it.

The C extension bypasses much of this module for ordinary batches.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from corral.kafka.log.errors import AppendError
from corral.kafka.log.producer_state.producers import Marker, WrittenBatch, read_marker
from corral.kafka.log.producer_state.replay import find_written
from corral.kafka.log.results import Appended, Origin
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import LOG_APPEND_TIME, BatchHeader
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from corral.kafka.log.append.validation import Admitted
    from corral.kafka.log.partition_log import PartitionLog
    from corral.system.disk.filesystem import Data

_ASSIGNED: Final = struct.Struct(">qii")
"""What the leader writes into a batch: its offset and epoch, and the length between them again."""


def append_admitted(
    log: PartitionLog, admitted: Admitted, leader_epoch: int, now_ms: int, origin: Origin, transaction_version: int
) -> Appended:
    """The second half of :meth:`PartitionLog.append`, for a batch that the rules have admitted. Raises AppendError."""
    batch, header = admitted
    marker = None
    if header.producer_id >= 0:
        if header.is_control:
            marker = marker_of(batch)
            if marker is not None:
                log.producers.check_marker(header, marker, must_raise_epoch=transaction_version >= 2)
        elif origin is Origin.CLIENT:
            earlier = _find_earlier(log, header, must_begin=transaction_version >= 2)
            if earlier is not None:
                append_time = earlier.timestamp if header.has_log_append_time else -1
                return Appended(earlier.first_offset, earlier.last_offset, append_time, True)
        else:
            # The marker of a transaction may overtake its offsets, which would then stay pending.
            log.producers.check_epoch(header)

    if origin is Origin.CLIENT:
        _check_space(log)
    first = log.end_offset
    last = first + header.last_offset_delta
    _store(log, batch, header, first, last, marker, leader_epoch, now_ms)
    return Appended(first, last, header.max_timestamp if header.attributes & LOG_APPEND_TIME else -1, False)


def append_admitted_copy(log: PartitionLog, admitted: Admitted, leader_epoch: int, now_ms: int) -> Appended:
    """The second half of :meth:`PartitionLog.append_copy`, for an admitted batch. Raises AppendError."""
    batch, header = admitted
    first, last = header.base_offset, header.last_offset
    if last < log.end_offset:
        return Appended(first, last, -1, True)
    if first < log.end_offset:
        raise AppendError(
            ErrorCode.INVALID_RECORD,
            f"The batch has the offsets {first} to {last}, and the log ends at {log.end_offset}",
        )
    _check_space(log)
    if not log.size and first > log.end_offset:
        log.restart_at(first)
    _store(log, batch, header, first, last, None, leader_epoch, now_ms)
    return Appended(first, last, -1, False)


def _check_space(log: PartitionLog) -> None:
    if log.is_disk_full:
        raise AppendError(ErrorCode.KAFKA_STORAGE_ERROR, "The disk of the partition is full")


def _store(
    log: PartitionLog,
    batch: Data,
    header: BatchHeader,
    first: int,
    last: int,
    marker: Marker | None,
    leader_epoch: int,
    now_ms: int,
) -> None:
    """Write an admitted batch as the leader. Raises AppendError if the disk fails."""
    if log.is_released:
        # The files may belong to another log by now, and the segment would open them again.
        raise AppendError(ErrorCode.KAFKA_STORAGE_ERROR, "The log of the partition is closed")
    if isinstance(batch, bytes) or (isinstance(batch, memoryview) and batch.readonly):
        batch = bytearray(batch)
    _ASSIGNED.pack_into(batch, 0, first, header.length, leader_epoch)
    try:
        if leader_epoch != log.leader_epochs.latest:
            log.leader_epochs.assign(leader_epoch, first)
        if log.must_roll(len(batch), header.max_timestamp, last, now_ms):
            log.roll_at(first, now_ms)
        log.active_segment.append(batch, last, header.max_timestamp, log.config.index_interval_bytes)
        log.note_batch(header, first, last, marker)
        log.flush_if_due()
    except (StorageError, OSError) as error:
        failure = log.disk_failed(error, "write to the log")
        raise AppendError(ErrorCode.KAFKA_STORAGE_ERROR, "The disk of the partition has failed") from failure
    log.written_batches += 1


def _find_earlier(log: PartitionLog, header: BatchHeader, *, must_begin: bool) -> WrittenBatch | None:
    """The batch that a client's batch repeats, if there is one. Raises AppendError if it does not follow on."""
    try:
        return log.producers.check(header, must_begin=must_begin)
    except AppendError as error:
        producer = log.producers.get(header.producer_id)
        if error.code != ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER or producer is None:
            raise
        try:
            earlier = find_written(log.segments, producer, header)
        except (StorageError, OSError) as failure:
            raise log.disk_failed(failure) from failure
        if earlier is None:
            raise
        return earlier


def marker_of(batch: Data) -> Marker | None:
    """The end of a transaction in a control batch, if it has one. Raises AppendError."""
    try:
        return read_marker(memoryview(batch))
    except ProtocolError as error:
        raise AppendError(ErrorCode.INVALID_RECORD, str(error)) from None
