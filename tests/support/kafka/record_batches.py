"""Record batches as producers send them, and what stands in a log."""

import os
from typing import Any

from corral.kafka.log.partition_log import PartitionLog, Slice
from corral.kafka.records.batch import CONTROL, TRANSACTIONAL, BatchHeader, Record, build_batch, read_records


def batch(*values: bytes, timestamp: int = 1000, key: bytes | None = None, offset: int = 0, **fields: Any) -> bytes:
    """A batch with a record for each value."""
    return build_batch([Record(offset + at, timestamp, key, value) for at, value in enumerate(values)], **fields)


def from_producer(
    sequence: int, *values: bytes, producer: int = 7, epoch: int = 0, in_transaction: bool = False
) -> bytes:
    """A batch of an idempotent producer."""
    return batch(
        *values,
        producer_id=producer,
        producer_epoch=epoch,
        base_sequence=sequence,
        attributes=TRANSACTIONAL if in_transaction else 0,
    )


def marker(*, commit: bool, producer: int = 7, epoch: int = 0, coordinator_epoch: int = 0) -> bytes:
    """The end of a transaction."""
    key = bytes([0, 0, 0, commit])
    value = b"\0\0" + coordinator_epoch.to_bytes(4)
    return build_batch(
        [Record(0, 1000, key, value)],
        producer_id=producer,
        producer_epoch=epoch,
        attributes=TRANSACTIONAL | CONTROL,
    )


def content(found: Slice) -> list[tuple[int, bytes | None]]:
    """Offsets and values of all records of a slice, which has to consist of whole batches."""
    data = os.pread(found.descriptor, found.size, found.position) if found.size else b""
    assert len(data) == found.size
    records = []
    while data:
        header = BatchHeader.at(data)
        records += [(record.offset, record.value) for record in read_records(data[: header.size])]
        data = data[header.size :]
    return records


def everything(log: PartitionLog) -> list[tuple[int, bytes | None]]:
    """Offsets and values of all records of a log."""
    records: list[tuple[int, bytes | None]] = []
    offset = log.start_offset
    while found := content(log.read(offset, 1 << 20, log.end_offset, at_least_one=True)):
        records += [each for each in found if each[0] >= offset]
        offset = found[-1][0] + 1
    return records
