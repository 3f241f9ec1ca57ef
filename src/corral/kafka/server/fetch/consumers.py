"""What consumers fetch: the records that all in-sync replicas have, from the leader or a replica nearby."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.log.errors import OffsetOutOfRangeError
from corral.kafka.log.results import AWAITED, NOTHING
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.replication.partition import READ_COMMITTED
from corral.kafka.server.fetch.codec import FetchedPartition
from corral.kafka.server.fetch.nearest_replica import find_nearer_replica
from corral.kafka.server.missing_replicas import missing_replica_error
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.replication.partition import Partition
    from corral.kafka.server.fetch.codec import FetchData, Wanted
    from corral.kafka.server.fetch.context import FetchContext
    from corral.kafka.server.fetch.sessions import Position

_AT_LEAST_ONE_SINCE: Final = 3
"""From this version on, the first batch is sent even if it is larger than the client's limit."""
_ZSTD_SINCE: Final = 10
_FOLLOWERS_SINCE: Final = 11
"""From this version on, consumers may read from followers."""


# Twin in C: find_partition in native/broker/fetch_reader.c
def find_partition(context: FetchContext, position: Position) -> tuple[Partition | None, ErrorCode]:
    """The replica that a client asks for, or why there is none."""
    partition = position.partition
    if partition is not None and not partition.is_closed:
        return partition, ErrorCode.NONE
    topic, topic_id, index = position.wanted[:3]
    name = topic or context.replicas.topic_name(topic_id) or context.metadata.topic_name(topic_id) or ""
    partition = position.partition = context.replicas.find(name, index)
    if partition is None:
        return None, missing_replica_error(context.replicas, context.metadata, name, index, topic_id)
    if not topic and partition.topic_id != topic_id:
        position.partition = None
        return None, ErrorCode.INCONSISTENT_TOPIC_ID
    return partition, ErrorCode.NONE


def refuse(wanted: Wanted, code: ErrorCode, aborted: Sequence[tuple[int, int]] | None = None) -> FetchedPartition:
    """The answer for a partition that cannot be read."""
    return FetchedPartition(wanted.topic, wanted.topic_id, wanted.partition, code, aborted=aborted)


# Twin in C: read_for_consumer in native/broker/fetch_reader.c
def read_for_consumer(
    context: FetchContext, request: FetchData, version: int, position: Position, left: int, *, is_first: bool
) -> FetchedPartition:
    """The records of one partition, at most ``left`` bytes unless they are the first of the answer."""
    position.is_idle = False
    wanted = position.wanted
    partition, code = find_partition(context, position)
    if partition is None:
        return refuse(wanted, code, aborted=())
    code = partition.reader_error(wanted.leader_epoch, only_leader=version < _FOLLOWERS_SINCE)
    if code:
        return refuse(wanted, code)
    topic, topic_id, index, offset, bytes_max, _, _, _ = wanted
    log = partition.log
    stable = partition.last_stable_offset
    if request.rack:
        nearer = find_nearer_replica(context.metadata, context.replicas, partition, request.rack, offset)
        if nearer >= 0:
            return FetchedPartition(
                topic, topic_id, index, 0, log.high_watermark, stable, partition.start_offset, preferred_replica=nearer
            )
    is_committed = request.isolation_level == READ_COMMITTED
    upper = stable if is_committed else log.high_watermark
    records = NOTHING
    aborted: Sequence[tuple[int, int]] | None = () if is_committed else None
    try:
        diverging = find_divergence(log, wanted, partition.start_offset) if wanted.last_epoch >= 0 else None
        if diverging is not None:
            return FetchedPartition(
                topic, topic_id, index, 0, log.high_watermark, stable, partition.start_offset, diverging_epoch=diverging
            )
        if left > 0 or is_first:
            at_least_one = is_first and version >= _AT_LEAST_ONE_SINCE
            records = partition.read(offset, min(left, bytes_max), upper, at_least_one=at_least_one)
        if is_committed and records.size:
            end_offset = upper if records.end_offset is None else min(records.end_offset, upper)
            aborted = partition.aborted_transactions(offset, end_offset - 1)
    except OffsetOutOfRangeError:
        code = ErrorCode.OFFSET_OUT_OF_RANGE
    except StorageError:
        code = ErrorCode.KAFKA_STORAGE_ERROR
    if partition.has_resigned and offset >= upper and not code:
        # Others may have more, and the client has to look for them.
        code = ErrorCode.NOT_LEADER_OR_FOLLOWER
    if code or (version < _ZSTD_SINCE and log.config.compression_type == "zstd"):
        return refuse(wanted, code or ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)
    position.is_idle = offset >= upper
    position.reads_store = offset < log.start_offset
    if records is AWAITED:
        records = NOTHING
    return FetchedPartition(
        topic, topic_id, index, 0, log.high_watermark, stable, partition.start_offset, aborted, None, records
    )


def find_divergence(log: PartitionLog, wanted: Wanted, start_offset: int | None = None) -> tuple[int, int] | None:
    """Where the client's log diverges from this one (KIP-595): the newest common epoch, and its end. Mostly None.

    ``start_offset`` is the start of the log with tiered storage. Raises OffsetOutOfRangeError if the client has to look
    for another offset.
    """
    offset = wanted.offset
    start = log.start_offset if start_offset is None else start_offset
    if wanted.last_epoch >= 0 and not (
        wanted.last_epoch == log.leader_epochs.latest and start <= offset <= log.end_offset
    ):
        epoch, end_offset = log.leader_epochs.end_of(wanted.last_epoch)
        if end_offset < 0 or offset < start:
            raise OffsetOutOfRangeError(offset, start, log.end_offset)
        if epoch < wanted.last_epoch or end_offset < offset:
            return epoch, end_offset
    if not start <= offset <= log.end_offset:
        raise OffsetOutOfRangeError(offset, start, log.end_offset)
    return None
