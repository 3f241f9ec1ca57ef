"""Reads the partitions of one Fetch request, within the limits of its response.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from corral.kafka.client.links import is_broker_client_id
from corral.kafka.controller.log_ends import DEBUGGER
from corral.kafka.log.files import may_keep_open
from corral.kafka.log.results import NOTHING
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import CLUSTER_NAME, Operation, ResourceType
from corral.kafka.server.fetch.consumers import find_partition, read_for_consumer, refuse
from corral.kafka.server.fetch.followers import read_for_follower
from corral.system.disk.cold_reads import ColdReads, NotCachedError
from corral.system.errors import StorageError
from corral.system.native import NATIVE, Shared, shared_with_c

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.security.authorizer import Authorizer, Subject
    from corral.kafka.server.fetch.codec import FetchData, FetchedPartition
    from corral.kafka.server.fetch.context import FetchContext
    from corral.kafka.server.fetch.sessions import Position
    from corral.kafka.server.network.connection import Connection

_Result = tuple[Annotated["Position", "C: RESULT_POSITION"], Annotated["FetchedPartition", "C: RESULT_FETCHED"]]


def may_follow(authorizer: Authorizer, connection: Subject) -> bool:
    """Whether a client may fetch as a replica."""
    return authorizer.demand(connection, Operation.CLUSTER_ACTION, ResourceType.CLUSTER, api="Fetch")


def reads_as_broker(authorizer: Authorizer | None, connection: Connection, request: FetchData) -> bool:
    """Whether a broker reads a log without following it. It needs no Read, and its bytes count for no quota.

    Tools such as ``kafka-replica-verification`` send the same replica id. They are consumers, as in Kafka.
    """
    return (
        request.replica_id == DEBUGGER
        and is_broker_client_id(connection.client_id)
        and (authorizer is None or authorizer.allows(connection, Operation.CLUSTER_ACTION, ResourceType.CLUSTER))
    )


@shared_with_c("in_fetch_reader")
class FetchReader:
    """Collects the results for one attempt at a response."""

    __slots__ = (
        "_cold_reads",
        "_connection",
        "_context",
        "_request",
        "_version",
        "is_complete",
        "left",
        "needed",
        "results",
        "size",
    )

    def __init__(self, context: FetchContext, connection: Connection, request: FetchData, version: int) -> None:
        self._context: Shared[FetchContext] = context
        self._connection: Shared[Connection] = connection
        self._request: Shared[FetchData] = request
        self._version: Shared[int] = version
        self._cold_reads: Shared[ColdReads | None] = None
        self.results: Shared[list[_Result]] = []
        self.left: Shared[int] = min(request.bytes_max, context.fetch_max_bytes)
        """Bytes of records that the response still has room for."""
        if context.throttling.is_active and request.replica_id < 0:
            self.left = context.throttling.fetch_bytes_max(connection.principal, connection.client_id, self.left)
        self.size: Shared[int] = 0
        self.needed: Shared[int] = request.bytes_min
        """The ``size`` that ends the wait. Records that are there, but do not fit into the response, lower it."""
        self.is_complete: Shared[bool] = False
        """Whether the client should get the results without more waiting."""

    @property
    def cold_reads(self) -> ColdReads:
        """Loads what :meth:`read` has stopped at."""
        if self._cold_reads is None:
            self._cold_reads = ColdReads()
        return self._cold_reads

    # Twin in C: read_positions in native/broker/fetch_reader.c
    def read(self, positions: Iterable[Position]) -> bool:
        """Add the results for some partitions. Returns False if it has stopped at one that is not in the page cache."""
        if _native is not None:
            return _native.read_partitions(self, positions)
        return all(self.read_partition(position) for position in tuple(positions))

    def read_partition(self, position: Position) -> bool:
        """Add the result for one partition, unless that would wait for the disk. Returns whether."""
        try:
            result, unread = self._attempt(position, counts_only=False)
        except NotCachedError:
            return False
        size = result.records.size
        self.size += size
        self.left -= size
        self.needed -= unread
        if size and not may_keep_open(result.records.descriptor):
            # Each partition holds a file open until the response is sent. The rest comes with the next one.
            self.left, self.is_complete = 0, True
        self.results.append((position, result))
        return True

    def count(self, position: Position) -> int:
        """The bytes of a partition that count towards ``min_bytes``. It adds no result, but may set ``is_complete``."""
        try:
            result, unread = self._attempt(position, counts_only=True)
        except NotCachedError:
            # Records that have left the page cache have waited long enough.
            self.is_complete = True
            return 0
        return result.records.size + unread

    def withhold_records(self) -> None:
        """Keep only the offsets and errors of the results."""
        self.size = 0
        self.results = [
            (position, result._replace(records=NOTHING, aborted=result.aborted and ()))
            for position, result in self.results
        ]

    def refuse_outdated(self) -> None:
        """Drop records that were found in an earlier turn under another leader. Their log may have been truncated."""
        only_leader = self._request.replica_id >= 0
        for index, (position, result) in enumerate(self.results):
            if not result.records.size or position.partition is None:
                continue
            if code := position.partition.reader_error(position.wanted.leader_epoch, only_leader=only_leader):
                self.results[index] = position, refuse(position.wanted, code)
                self.size -= result.records.size
                self.is_complete = True

    def _attempt(self, position: Position, *, counts_only: bool) -> tuple[FetchedPartition, int]:
        """The result for a partition, and the bytes that are there but not in it. Raises NotCachedError."""
        context, wanted = self._context, position.wanted
        if context.authorizer is not None and not self._may_read(context.authorizer, position):
            position.is_idle, self.is_complete = False, True
            return refuse(wanted, ErrorCode.TOPIC_AUTHORIZATION_FAILED, aborted=()), 0
        partition, _ = find_partition(context, position)
        if partition is None or wanted.offset >= partition.log.end_offset:
            return self._read(position, skips_records=False)
        log, reads = partition.log, self.cold_reads
        reads.read_ahead = min(self.left, wanted.bytes_max)
        # Only a read shows whether a follower is throttled, or the tier store has responded.
        skips_records = counts_only and self._request.replica_id < 0 and wanted.offset >= log.start_offset
        return reads.attempt(log.filesystem, self._read, position, skips_records)

    def _read(self, position: Position, skips_records: bool) -> tuple[FetchedPartition, int]:
        context, request = self._context, self._request
        is_follower = request.replica_id >= 0
        left, is_first = (0, False) if skips_records else (self.left, not self.size)
        if is_follower:
            result = read_for_follower(context, request, position, left, is_first=is_first)
        else:
            result = read_for_consumer(context, request, self._version, position, left, is_first=is_first)
        if result.records is not NOTHING:
            # The next records of the store may not be here yet, so there is nothing to gather.
            self.is_complete |= position.reads_store
        elif (
            result.error_code
            or result.diverging_epoch is not None
            or result.preferred_replica >= 0
            or (is_follower and _is_urgent(position, result))
        ):
            self.is_complete = True
        size = result.records.size
        is_short = skips_records or (0 < self.size + size < self.needed and (size or not is_follower))
        return result, self._count_unread(position, size) if is_short and not self.is_complete else 0

    def _count_unread(self, position: Position, size: int) -> int:
        """Let ``min_bytes`` not delay a client that is behind. As in Kafka, a partition counts up to its own limit."""
        assert position.partition is not None
        log, wanted, request = position.partition.log, position.wanted, self._request
        upper = log.end_offset if request.replica_id >= 0 else position.partition.visible_end(request.isolation_level)
        if not log.start_offset <= wanted.offset < upper:
            return 0
        try:
            available = log.bytes_between(wanted.offset, upper)
        except StorageError:
            available = None
        if available is None:
            # A read ends with its segment, so waiting would bring nothing.
            self.is_complete = True
            return 0
        return max(min(available, max(wanted.bytes_max, 1)) - size, 0)

    def _may_read(self, authorizer: Authorizer, position: Position) -> bool:
        """Whether the client is authorized for a partition. ACLs may change during a session."""
        if self._request.replica_id >= 0:
            return may_follow(authorizer, self._connection)
        if reads_as_broker(authorizer, self._connection, self._request):
            return True
        wanted, context = position.wanted, self._context
        topic = (
            wanted.topic or context.replicas.topic_name(wanted.topic_id) or context.metadata.topic_name(wanted.topic_id)
        )
        return not topic or authorizer.demand(self._connection, Operation.READ, ResourceType.TOPIC, topic, api="Fetch")


# Twin in C: is_urgent in native/broker/fetch_reader.c
def _is_urgent(position: Position, result: FetchedPartition) -> bool:
    """Whether others wait until a follower knows the beginning of the log, or the high watermark."""
    if position.known is None:
        return False
    high_watermark, start_offset = position.known
    is_served = position.partition is not None and position.partition.tells_followers
    return start_offset != result.log_start_offset or (is_served and high_watermark != result.high_watermark)


_native: Final = NATIVE
"""See ``native/broker/fetch_reader.c``."""
if _native is not None:
    _native.use_broker_objects(CLUSTER_NAME=CLUSTER_NAME)
