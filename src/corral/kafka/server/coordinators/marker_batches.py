"""The control batch that commits or aborts a transaction in a partition (KIP-98)."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import CONTROL, TRANSACTIONAL
from corral.kafka.records.keyed import keyed_batch

if TYPE_CHECKING:
    from corral.kafka.protocol.messages.transactions import WritableTxnMarker

_KEY: Final = struct.Struct(">hh")
_VALUE: Final = struct.Struct(">hi")


def marker_batch(marker: WritableTxnMarker, now_ms: int) -> bytearray:
    """The batch for a marker."""
    record = _KEY.pack(0, marker.transaction_result), _VALUE.pack(0, marker.coordinator_epoch)
    return keyed_batch([record], now_ms, TRANSACTIONAL | CONTROL, marker.producer_id, marker.producer_epoch)
