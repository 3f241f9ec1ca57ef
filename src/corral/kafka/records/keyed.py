"""The batches that coordinators write: keys and values with one timestamp, without headers or compression."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

from corral.kafka.records.batch import NO_PRODUCER, Record, build_batch
from corral.system.native import NATIVE

_Pair = tuple[Annotated[bytes, "C: PAIR_KEY"], Annotated[bytes | None, "C: PAIR_VALUE"]]


# Twin in C: keyed_batch in native/records/keyed_batch.c
def keyed_batch(
    records: Sequence[_Pair],
    timestamp: int,
    attributes: int = 0,
    producer_id: int = NO_PRODUCER,
    producer_epoch: int = -1,
    base_sequence: int = -1,
) -> bytearray:
    """A batch of at least one record. ``native/records/keyed_batch.c`` builds it from a list of bytes."""
    if NATIVE is not None:
        batch: bytearray | None = NATIVE.keyed_batch(
            records, timestamp, attributes, producer_id, producer_epoch, base_sequence
        )
        if batch is not None:
            return batch
    return bytearray(
        build_batch(
            (Record(offset, timestamp, key, value) for offset, (key, value) in enumerate(records)),
            attributes=attributes,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            base_sequence=base_sequence,
        )
    )
