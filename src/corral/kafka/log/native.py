"""What ``native/broker/append.c`` and ``native/broker/segment.c`` need to know of logs."""

from __future__ import annotations

from typing import Final

from corral.kafka.log.append.validation import decompress_records
from corral.kafka.log.files import keepable_descriptors
from corral.kafka.log.results import NOTHING, Appended, Slice
from corral.kafka.log.segment import LargestTimestamp
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.budget import Budget, OverBudgetError
from corral.kafka.records.summary import PARSE_NS
from corral.system.clock import Clock
from corral.system.disk.filesystem import Data, FileSystem
from corral.system.native import NATIVE


def _decompress(codec: int, body: Data, budget: Budget) -> Data | None:
    """The records of a batch; None if Python has to refuse or postpone it."""
    try:
        data = decompress_records(codec, body, budget)
        budget.spend(len(data) * PARSE_NS)
    except (ProtocolError, OverBudgetError):
        return None
    return data


native_append: Final = None if NATIVE is None else NATIVE.append

if NATIVE is not None:
    NATIVE.use_broker_objects(
        Appended=Appended,
        Clock=Clock,
        FileSystem=FileSystem,
        LargestTimestamp=LargestTimestamp,
        NOTHING=NOTHING,
        Slice=Slice,
        decompress=_decompress,
        keepable_descriptors=keepable_descriptors,
    )
