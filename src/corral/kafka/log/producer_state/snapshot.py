"""Files with the producers of a partition as they were at an offset.

They save the start of a broker from reading the whole log. Layout: version (int16), CRC-32C of the rest (uint32),
number of producers (int32), and for each a fixed entry. Only the last batch of a producer is kept, as Kafka does it.
"""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Final

from corral.kafka.log.producer_state.producers import SEQUENCES, Producer, Producers, WrittenBatch
from corral.kafka.records.checksum import crc32c
from corral.system.errors import DiskError, StorageError

_HEAD: Final = struct.Struct(">hIi")
_ENTRY: Final = struct.Struct(">qhiqiqiq")
_CRC_END: Final = 6
VERSION: Final = 1


def encode(producers: Producers) -> bytes:
    """The content of a snapshot file."""
    body = bytearray(struct.pack(">i", len(producers)))
    for producer_id, producer in producers:
        sequence, offset, offset_delta = -1, -1, 0
        if producer.batches:
            last = producer.batches[-1]
            sequence, offset, offset_delta = last.last_sequence, last.last_offset, last.last_offset - last.first_offset
        body += _ENTRY.pack(
            producer_id,
            producer.epoch,
            sequence,
            offset,
            offset_delta,
            producer.last_timestamp,
            producer.coordinator_epoch,
            -1 if producer.transaction_start is None else producer.transaction_start,
        )
    return struct.pack(">hI", VERSION, crc32c(bytes(body))) + body


def read(path: Path) -> Producers:
    """Read a snapshot file. Raises StorageError if it is damaged or cannot be read."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise DiskError("read the producer snapshot", error, path) from error
    return decode(data, path)


def decode(data: bytes, path: Path) -> Producers:
    """Read the content of a snapshot file. Raises StorageError if it is damaged."""
    if len(data) < _HEAD.size:
        raise StorageError("the producer snapshot is too short", path)
    version, crc, count = _HEAD.unpack_from(data)
    if version != VERSION:
        raise StorageError(f"producer snapshots of version {version} are not supported", path)
    if crc32c(data[_CRC_END:]) != crc or len(data) != _HEAD.size + count * _ENTRY.size:
        raise StorageError("the producer snapshot is damaged", path)
    found = []
    for entry in _ENTRY.iter_unpack(data[_HEAD.size :]):
        producer_id, epoch, sequence, offset, delta, timestamp, coordinator_epoch, start = entry
        batches = []
        if offset >= 0:
            first = (sequence - delta) % SEQUENCES if sequence >= 0 else sequence
            batches.append(WrittenBatch(first, sequence, offset - delta, offset, timestamp))
        producer = Producer(epoch, timestamp, coordinator_epoch, None if start < 0 else start, batches)
        found.append((producer_id, producer))
    return Producers(found)
