"""What ``native/broker/append.c`` and ``native/broker/segment.c`` need to know of logs."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from corral.kafka.log.append.validation import BatchRules, decompress_records
from corral.kafka.log.config import LogConfig
from corral.kafka.log.files import OpenFile, OpenFiles, keepable_descriptors
from corral.kafka.log.indexes import IndexFile
from corral.kafka.log.leader_epochs import LeaderEpochs
from corral.kafka.log.results import NOTHING, Appended, Slice
from corral.kafka.log.segment import LargestTimestamp, Segment
from corral.kafka.log.segments import Segments
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.budget import Budget, OverBudgetError
from corral.kafka.records.compression import new_inflater
from corral.kafka.records.summary import PARSE_NS
from corral.system.clock import Clock
from corral.system.disk.filesystem import Data, FileSystem
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Callable


def bind_log(log_class: type) -> Callable[..., Appended | None] | None:
    """The C function that appends a batch, or None without the extension."""
    if NATIVE is None:
        return None
    NATIVE.use_broker_objects(
        Appended=Appended,
        BatchRules=BatchRules,
        Budget=Budget,
        Clock=Clock,
        FileSystem=FileSystem,
        IndexFile=IndexFile,
        LargestTimestamp=LargestTimestamp,
        LeaderEpochs=LeaderEpochs,
        LogConfig=LogConfig,
        NOTHING=NOTHING,
        OpenFile=OpenFile,
        OpenFiles=OpenFiles,
        PartitionLog=log_class,
        Segment=Segment,
        Segments=Segments,
        Slice=Slice,
        decompress=_decompress,
        keepable_descriptors=keepable_descriptors,
        new_inflater=new_inflater,
    )
    return cast("Callable[..., Appended | None]", NATIVE.append)


def _decompress(codec: int, body: Data, budget: Budget) -> Data | None:
    """The records of a batch; None if Python has to refuse or postpone it."""
    try:
        data = decompress_records(codec, body, budget)
        budget.spend(len(data) * PARSE_NS)
    except (ProtocolError, OverBudgetError):
        return None
    return data
