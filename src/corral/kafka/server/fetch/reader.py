"""Reads the partitions of one Fetch request, within the limits of its response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.log.files import may_keep_open
from corral.kafka.log.results import NOTHING
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.security.acls import CLUSTER_NAME, Operation, ResourceType
from corral.kafka.server.fetch.consumers import read_for_consumer, refuse
from corral.kafka.server.fetch.followers import read_for_follower
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.security.authorizer import Authorizer, Subject
    from corral.kafka.server.fetch.codec import FetchData, FetchedPartition
    from corral.kafka.server.fetch.context import FetchContext
    from corral.kafka.server.fetch.sessions import Position


def may_follow(authorizer: Authorizer, connection: Subject) -> bool:
    """Whether a client may fetch as a replica."""
    return authorizer.demand(connection, Operation.CLUSTER_ACTION, ResourceType.CLUSTER, api="Fetch")


class FetchReader:
    """Collects the results for one attempt at a response."""

    __slots__ = ("_connection", "_context", "_request", "_version", "is_complete", "left", "needed", "results", "size")

    def __init__(self, context: FetchContext, connection: Subject, request: FetchData, version: int) -> None:
        self._context = context
        self._connection = connection
        self._request = request
        self._version = version
        self.results: list[tuple[Position, FetchedPartition]] = []
        self.left = min(request.bytes_max, context.fetch_max_bytes)
        """Bytes of records that the response still has room for."""
        self.size = 0
        self.needed = request.bytes_min
        """The ``size`` that ends the wait. Records that are there, but do not fit into the response, lower it."""
        self.is_complete = False
        """Whether the client should get the results without more waiting."""

    def read(self, positions: Iterable[Position]) -> None:
        """Add the results for some partitions."""
        if _native is not None:
            _native.read_partitions(self, positions)
            return
        for position in tuple(positions):
            self.read_partition(position)

    def read_partition(self, position: Position) -> None:
        """Add the result for one partition."""
        context, request = self._context, self._request
        is_follower = request.replica_id >= 0
        is_first = not self.size
        if context.authorizer is not None and not self._may_read(context.authorizer, position):
            position.is_idle = False
            result = refuse(position.wanted, ErrorCode.TOPIC_AUTHORIZATION_FAILED, aborted=())
        elif is_follower:
            result = read_for_follower(context, request, position, self.left, is_first=is_first)
        else:
            result = read_for_consumer(context, request, self._version, position, self.left, is_first=is_first)
        if result.records is not NOTHING:
            size = result.records.size
            self.size += size
            self.left -= size
            if size and not may_keep_open(result.records.descriptor):
                # Each partition holds a file open until the response is sent. The rest comes with the next one.
                self.left, self.is_complete = 0, True
            if position.reads_store:
                # The next records may not be here yet, so there is nothing to gather.
                self.is_complete = True
        elif (
            result.error_code
            or result.diverging_epoch is not None
            or result.preferred_replica >= 0
            or (is_follower and _is_urgent(position, result))
        ):
            self.is_complete = True
        if 0 < self.size < self.needed and not self.is_complete and (result.records.size or not is_follower):
            self._count_unread(position, result)
        self.results.append((position, result))

    def _count_unread(self, position: Position, result: FetchedPartition) -> None:
        """Let ``min_bytes`` not delay a client that is behind. As in Kafka, a partition counts up to its own limit."""
        assert position.partition is not None
        log, wanted, request = position.partition.log, position.wanted, self._request
        upper = log.end_offset if request.replica_id >= 0 else position.partition.visible_end(request.isolation_level)
        if not log.start_offset <= wanted.offset < upper:
            return
        try:
            available = log.bytes_between(wanted.offset, upper)
        except StorageError:
            available = None
        if available is None:
            # A read ends with its segment, so waiting would bring nothing.
            self.is_complete = True
        else:
            self.needed -= max(min(available, wanted.bytes_max) - result.records.size, 0)

    def _may_read(self, authorizer: Authorizer, position: Position) -> bool:
        """Whether the client is authorized for a partition. ACLs may change during a session."""
        if self._request.replica_id >= 0:
            return may_follow(authorizer, self._connection)
        wanted, context = position.wanted, self._context
        topic = (
            wanted.topic or context.replicas.topic_name(wanted.topic_id) or context.metadata.topic_name(wanted.topic_id)
        )
        return not topic or authorizer.demand(self._connection, Operation.READ, ResourceType.TOPIC, topic, api="Fetch")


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
    _native.use_broker_objects(CLUSTER_NAME=CLUSTER_NAME, FetchReader=FetchReader)
