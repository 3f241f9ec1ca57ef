"""The control batch that commits or aborts a transaction in a partition (KIP-98)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import CONTROL, TRANSACTIONAL, Record, build_batch

if TYPE_CHECKING:
    from corral.kafka.protocol.messages.transactions import WritableTxnMarker

_KEY: Final = struct.Struct(">hh")
_VALUE: Final = struct.Struct(">hi")


def marker_batch(marker: WritableTxnMarker, now_ms: int) -> bytearray:
    """The batch for a marker."""
    record = Record(0, now_ms, _KEY.pack(0, marker.transaction_result), _VALUE.pack(0, marker.coordinator_epoch))
    batch = build_batch(
        [record],
        attributes=TRANSACTIONAL | CONTROL,
        producer_id=marker.producer_id,
        producer_epoch=marker.producer_epoch,
    )
    return bytearray(batch)
