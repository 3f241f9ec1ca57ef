"""Why the partitions of a Produce request are refused: ACLs, the format of a batch, and errors of the log.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import logging
import struct
from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import CODEC_MASK, HEADER_BYTES, LENGTH_END, MAGIC, TRANSACTIONAL
from corral.kafka.records.compression import Codec
from corral.kafka.security.acls import Operation, ResourceType
from corral.kafka.server.produce.codec import PartitionResult
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from corral.kafka.log.errors import AppendError
    from corral.kafka.replication.partition import Partition
    from corral.kafka.security.authorizer import Subject
    from corral.kafka.server.produce.codec import PartitionData, ProduceData
    from corral.kafka.server.produce.context import ProduceContext
    from corral.kafka.server.produce.transaction_admission import Refused

log = logging.getLogger(__name__)

NONE_REFUSED: Final[Refused] = {}
_SIZE: Final = struct.Struct(">i")
_ZSTD_SINCE: Final = 7
_MAGIC_POSITION: Final = 16
_ATTRIBUTES_POSITION: Final = 22
"""The lower byte of the attributes."""
_LEAST_LENGTH: Final = 14
"""The length of the smallest message of the oldest format."""
_ERRORS_WITHOUT_START: Final = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)
"""Answers with other errors of a batch say where the log begins."""


def topic_of(context: ProduceContext, data: PartitionData) -> str:
    """The topic that a producer names, perhaps by its id; empty if it does not exist."""
    return data.topic or context.replicas.topic_name(data.topic_id) or context.metadata.topic_name(data.topic_id) or ""


def find_denied(context: ProduceContext, subject: Subject, request: ProduceData) -> Refused:
    """The partitions to which the producer may not write, each with its error."""
    authorizer = context.authorizer
    if request.transactional_id:
        may_write = authorizer is None or authorizer.demand(
            subject, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id, api="Produce"
        )
    else:
        # No coordinator would ever end such a transaction.
        may_write = not any(_is_transactional(each.batch) for each in request.partitions)
    if not may_write:
        code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        return {(topic_of(context, each), each.partition): code for each in request.partitions}
    if authorizer is None:
        return NONE_REFUSED
    topics = dict.fromkeys(topic_of(context, each) for each in request.partitions)
    denied = {
        topic
        for topic in topics
        if topic and not authorizer.demand(subject, Operation.WRITE, ResourceType.TOPIC, topic, api="Produce")
    }
    return {
        (topic, each.partition): ErrorCode.TOPIC_AUTHORIZATION_FAILED
        for each in request.partitions
        if (topic := topic_of(context, each)) in denied
    }


def _is_transactional(batch: memoryview | None) -> bool:
    return (
        batch is not None
        and len(batch) >= HEADER_BYTES
        and batch[_ATTRIBUTES_POSITION] & TRANSACTIONAL != 0
        and batch[_MAGIC_POSITION] == MAGIC
    )


def is_compressed(batch: memoryview) -> bool:
    """For a batch that :func:`check_format` has accepted."""
    return batch[_ATTRIBUTES_POSITION] & CODEC_MASK != 0


def refuse(data: PartitionData, code: ErrorCode, message: str | None = None) -> PartitionResult:
    """The result for a batch that was not appended."""
    return PartitionResult(data.topic, data.topic_id, data.partition, code, message=message)


def is_corrupt(batch: memoryview) -> bool:
    """Whether the length or the version of a batch is impossible in any format."""
    if len(batch) < LENGTH_END:
        return False
    is_newer = len(batch) > _MAGIC_POSITION and batch[_MAGIC_POSITION] > MAGIC
    return is_newer or _SIZE.unpack_from(batch, 8)[0] < _LEAST_LENGTH


def check_format(batch: memoryview | None, version: int) -> ErrorCode:
    """Whether a request has exactly one batch for a partition, of a format that its version allows."""
    if not batch or len(batch) < HEADER_BYTES:
        return ErrorCode.INVALID_RECORD
    (length,) = _SIZE.unpack_from(batch, 8)
    if batch[_MAGIC_POSITION] != MAGIC or LENGTH_END + length > len(batch):
        return ErrorCode.INVALID_RECORD
    if version < _ZSTD_SINCE and batch[_ATTRIBUTES_POSITION] & CODEC_MASK == Codec.ZSTD:
        return ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    return ErrorCode.NONE if LENGTH_END + length == len(batch) else ErrorCode.INVALID_RECORD


def explain(partition: Partition, data: PartitionData, error: AppendError | StorageError) -> PartitionResult:
    """The result for a batch that could not be appended."""
    if isinstance(error, StorageError):
        log.warning("cannot write to %r: %s", partition, error)
        return refuse(data, ErrorCode.KAFKA_STORAGE_ERROR)
    return PartitionResult(
        data.topic,
        data.topic_id,
        data.partition,
        error.code,
        log_start_offset=-1 if error.code in _ERRORS_WITHOUT_START else partition.log.start_offset,
        message=error.message,
        record_errors=error.record_errors,
    )
