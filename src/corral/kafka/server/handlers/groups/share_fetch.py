"""ShareFetch and ShareAcknowledge: members of share groups acquire records, and say what became of them."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.kafka.groups.consumer.assignors import TopicIdPartition
from corral.kafka.groups.share.partition import Acknowledgement, AcknowledgeType, AcquiredRecords
from corral.kafka.groups.share.reader import Fetched, FetchLimits, ShareReader
from corral.kafka.groups.share.sessions import CLOSE, OPEN, ShareSession
from corral.kafka.groups.share.state import ShareKey
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.share_groups import AcquiredRecords as AcquiredRecordsField
from corral.kafka.protocol.messages.share_groups import (
    ShareAcknowledgePartitionData,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
    ShareFetchableTopicResponse,
    ShareFetchPartitionData,
    ShareFetchRequest,
    ShareFetchResponse,
    ShareFetchTopic,
    ShareLeaderIdAndEpoch,
    ShareNodeEndpoint,
)
from corral.kafka.quotas.throttling import FETCHED_BYTES, Throttling
from corral.kafka.security.acls import Operation, ResourceType
from corral.kafka.server.network.connection import Connection
from corral.system.disk.cold_reads import ColdReads, NotCachedError

if TYPE_CHECKING:
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.security.authorizer import Authorizer
    from corral.kafka.server.coordinators.share_groups import ShareGroups
    from corral.kafka.server.requests.request import Request
    from corral.system.clock import Clock

_STRICT: Final = 1
"""Acquire mode in which a member never gets more records than it has asked for."""
_RESPONSE_BYTES: Final = 1 << 20
"""A response is in memory until the member has read it. So it takes no further batch once it has this size."""

Result = tuple[ErrorCode, str | None]
_RENEW: Final = AcknowledgeType.RENEW
_MAY_RENEW: Final = "share.renew.acknowledge.enable"


@dataclass(frozen=True, slots=True)
class ShareFetchHandlers:
    """ShareFetch and ShareAcknowledge (KIP-932)."""

    authorizer: Authorizer | None
    clock: Clock
    loop: asyncio.AbstractEventLoop
    metadata: MetadataCache
    share_groups: ShareGroups
    throttling: Throttling

    async def fetch(self, request: Request, message: ShareFetchRequest) -> None:
        """Take over acknowledgements, then wait until records are available or the client's time is over."""
        share = self.share_groups
        epoch = message.share_session_epoch
        acknowledged = _acknowledgements(message.topics)
        try:
            _check_fetch(message, has_acknowledgements=bool(acknowledged))
            session = share.sessions.find(message.group_id, message.member_id, epoch, request.connection)
        except RequestError as error:
            if error.code == ErrorCode.SHARE_SESSION_LIMIT_REACHED:
                await asyncio.sleep(message.max_wait_ms / 1000)
            request.reply(ShareFetchResponse(error_code=error.code, error_message=str(error)))
            return
        lock_ms = share.settings.share_limits(session.group_id).lock_ms
        results = _Results(self.metadata, request)
        if acknowledged:
            stored = await self._acknowledge(request, session, acknowledged, is_renewal=message.is_renew_ack)
            for partition, result in stored.items():
                found = results.of(partition)
                found.acknowledge_error_code, found.acknowledge_error_message = result
        if epoch == CLOSE:
            share.sessions.close(session)
            share.release(session)
        else:
            _update(session, message)
            if not message.is_renew_ack:
                await self._fetch(request, session, message, results)
        if results.throttle_ms and isinstance(request.connection, Connection):
            request.connection.mute_for(results.throttle_ms)
        request.reply(results.response(lock_ms))

    async def _acknowledge(
        self,
        request: Request,
        session: ShareSession,
        acknowledged: dict[TopicIdPartition, list[Acknowledgement]],
        *,
        is_renewal: bool,
    ) -> dict[TopicIdPartition, Result]:
        """Take over acknowledgements. Returns the result of each partition when all are stored."""
        results: dict[TopicIdPartition, Result] = {}
        is_stored: asyncio.Event | None = None
        now_ms = self.clock.monotonic_ms()
        for key, batches in acknowledged.items():

            def done(error: ErrorCode, text: str | None, key: TopicIdPartition = key) -> None:
                results[key] = (error, text)
                if is_stored is not None and len(results) == len(acknowledged):
                    is_stored.set()

            reader = self._open(request, session, key)
            renews = any(_RENEW in batch.types for batch in batches)
            if not isinstance(reader, ShareReader):
                done(reader, None)
            elif renews and not is_renewal:
                done(ErrorCode.INVALID_REQUEST, "the request renews locks, but does not say so")
            elif renews and self.share_groups.settings.text(session.group_id, _MAY_RENEW) == "false":
                done(ErrorCode.INVALID_RECORD_STATE, f"the group does not allow renewing locks: {_MAY_RENEW}=false")
            else:
                reader.acknowledge(session.member_id, batches, now_ms, done)
        if len(results) < len(acknowledged):
            is_stored = asyncio.Event()
            await is_stored.wait()
        return results

    def _open(self, request: Request, session: ShareSession, partition: TopicIdPartition) -> ShareReader | ErrorCode:
        """What reads a partition for the group, or why the client gets nothing of it."""
        topic = self.metadata.topic_name(partition[0])
        if (
            self.authorizer is not None
            and topic is not None
            and not self.authorizer.demand(request, Operation.READ, ResourceType.TOPIC, topic, api="ShareFetch")
        ):
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return self.share_groups.readers.open(ShareKey(session.group_id, *partition))

    async def _fetch(
        self, request: Request, session: ShareSession, message: ShareFetchRequest, results: _Results
    ) -> None:
        """Acquire records from the partitions of a session; wait for some if there are none."""
        changes = _Changes(session, self.loop, message.max_wait_ms)
        bytes_left, records_left = min(message.max_bytes, _RESPONSE_BYTES), message.max_records
        is_strict, reads = message.share_acquire_mode == _STRICT, ColdReads(bytes_left)
        try:
            while bytes_left > 0 and records_left > 0 and not session.is_closed and not results.throttle_ms:
                if not changes.due:
                    if changes.is_time_over or not results.are_empty:
                        return
                    await changes.wait()
                    continue
                partition, _ = changes.due.popitem(last=False)
                if partition not in session.partitions:
                    continue
                reader = self._open(request, session, partition)
                if not isinstance(reader, ShareReader):
                    results.fail(partition, reader)
                    continue
                changes.watch(reader, partition)
                if not self.throttling.is_active and reader.is_drained:
                    continue
                limits = FetchLimits(bytes_left, records_left, is_strict, max(message.batch_size, 1))
                try:
                    fetched, results.throttle_ms = reads.attempt(
                        reader.partition.log.filesystem, self._acquire, request, session, reader, limits
                    )
                except NotCachedError:
                    if results.has_records:
                        # Their locks are running. This partition comes before theirs the next time.
                        return
                    await reads.load()
                    changes.due[partition] = None
                    changes.due.move_to_end(partition, last=False)
                    continue
                if fetched.error:
                    results.fail(partition, fetched.error)
                if fetched.acquired:
                    results.add(partition, fetched.records, fetched.acquired)
                    changes.due.pop(partition, None)
                    session.serve_later(partition)
                    bytes_left -= len(fetched.records)
                    records_left -= sum(piece.last - piece.first + 1 for piece in fetched.acquired)
        finally:
            changes.close()

    def _acquire(
        self, request: Request, session: ShareSession, reader: ShareReader, limits: FetchLimits
    ) -> tuple[Fetched, int]:
        """Records within the client's quota, and its throttle time. Acquired records cannot be withheld any more."""
        throttling, client = self.throttling, (request.principal, request.client_id)
        if throttling.is_active:
            if delay_ms := throttling.fetch_delay_ms(*client, 1):
                return Fetched(), delay_ms
            limits = limits._replace(bytes_max=throttling.fetch_bytes_max(*client, limits.bytes_max))
        fetched = reader.fetch(session.member_id, limits, self.clock.monotonic_ms())
        return fetched, throttling.charge(FETCHED_BYTES, *client, len(fetched.records)) if throttling.is_active else 0

    async def acknowledge(self, request: Request, message: ShareAcknowledgeRequest) -> None:
        """Take over acknowledgements. The last ones of a session end it."""
        share = self.share_groups
        epoch = message.share_session_epoch
        if epoch == OPEN:
            request.reply(
                ShareAcknowledgeResponse(
                    error_code=ErrorCode.INVALID_SHARE_SESSION_EPOCH,
                    error_message="only ShareFetch opens a share session",
                )
            )
            return
        try:
            session = share.sessions.find(message.group_id, message.member_id, epoch, request.connection)
        except RequestError as error:
            request.reply(ShareAcknowledgeResponse(error_code=error.code, error_message=str(error)))
            return
        acknowledged = _acknowledgements(message.topics)
        results = await self._acknowledge(request, session, acknowledged, is_renewal=message.is_renew_ack)
        if epoch == CLOSE:
            share.sessions.close(session)
            share.release(session)
        topics: dict[bytes, ShareAcknowledgeTopicResponse] = {}
        leaders = _NewLeaders(self.metadata, request)
        for (topic_id, index), (error_code, text) in results.items():
            result = ShareAcknowledgePartitionData(partition_index=index, error_code=error_code, error_message=text)
            topics.setdefault(topic_id, ShareAcknowledgeTopicResponse(topic_id=topic_id)).partitions.append(result)
            if error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
                result.current_leader = leaders.add(topic_id, index)
        request.reply(
            ShareAcknowledgeResponse(
                acquisition_lock_timeout_ms=share.settings.share_limits(session.group_id).lock_ms,
                responses=list(topics.values()),
                node_endpoints=leaders.endpoints(),
            )
        )


def _check_fetch(message: ShareFetchRequest, *, has_acknowledgements: bool) -> None:
    """Refuse a request that contradicts itself. Raises RequestError."""
    if has_acknowledgements and message.share_session_epoch == OPEN:
        raise RequestError(ErrorCode.INVALID_REQUEST, "a new share session has nothing to acknowledge")
    if message.is_renew_ack and (message.max_bytes or message.min_bytes or message.max_records or message.max_wait_ms):
        raise RequestError(ErrorCode.INVALID_REQUEST, "a request that renews locks cannot fetch")


def _acknowledgements(topics: Sequence[ShareFetchTopic]) -> dict[TopicIdPartition, list[Acknowledgement]]:
    return {
        (topic.topic_id, partition.partition_index): [
            Acknowledgement(batch.first_offset, batch.last_offset, batch.acknowledge_types)
            for batch in partition.acknowledgement_batches
        ]
        for topic in topics
        for partition in topic.partitions
        if partition.acknowledgement_batches
    }


def _update(session: ShareSession, message: ShareFetchRequest) -> None:
    """Change the partitions that the session fetches from."""
    session.add(
        (topic.topic_id, partition.partition_index) for topic in message.topics for partition in topic.partitions
    )
    for topic in message.forgotten_topics_data:
        for index in topic.partitions:
            session.partitions.pop((topic.topic_id, index), None)


class _Changes:
    """The partitions that a request has to look at: first all, then those that change while it waits."""

    __slots__ = ("_deadline", "_loop", "_timer", "_waiter", "_watchers", "due", "is_time_over")

    def __init__(self, session: ShareSession, loop: asyncio.AbstractEventLoop, max_wait_ms: int) -> None:
        self.due: OrderedDict[TopicIdPartition, None] = OrderedDict.fromkeys(session.partitions)
        self.is_time_over = False
        self._loop = loop
        self._deadline = loop.time() + max_wait_ms / 1000
        self._timer: asyncio.TimerHandle | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._watchers: dict[ShareReader, _Watcher] = {}

    def watch(self, reader: ShareReader, partition: TopicIdPartition) -> None:
        if reader not in self._watchers:
            watcher = self._watchers[reader] = _Watcher(self, partition)
            reader.watch(watcher)

    def wait(self) -> asyncio.Future[None]:
        """A future that is done at the next change, or when the client's time is over."""
        if self._timer is None:
            self._timer = self._loop.call_at(self._deadline, self._end_time)
        self._waiter = self._loop.create_future()
        return self._waiter

    def wake(self) -> None:
        """End the wait, if there is one."""
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _end_time(self) -> None:
        self.is_time_over = True
        self.wake()

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for reader, watcher in self._watchers.items():
            reader.unwatch(watcher)
        self._watchers.clear()


@dataclass(eq=False, slots=True)
class _Watcher:
    changes: _Changes
    partition: TopicIdPartition

    def partition_changed(self) -> None:
        self.changes.due[self.partition] = None
        self.changes.wake()


class _Results:
    """The response to a ShareFetch, by partition."""

    def __init__(self, metadata: MetadataCache, request: Request) -> None:
        self._leaders = _NewLeaders(metadata, request)
        self._partitions: dict[TopicIdPartition, ShareFetchPartitionData] = {}
        self.has_records = False
        self.are_empty = True
        """Whether there is neither a record nor an error that the client should hear of."""
        self.throttle_ms = 0

    def of(self, partition: TopicIdPartition) -> ShareFetchPartitionData:
        """The result of a partition, made at its first use."""
        result = self._partitions.get(partition)
        if result is None:
            result = self._partitions[partition] = ShareFetchPartitionData(partition_index=partition[1], records=b"")
        return result

    def fail(self, partition: TopicIdPartition, error: ErrorCode) -> None:
        """The member gets an error for a partition."""
        self.of(partition).error_code, self.are_empty = error, False

    def add(self, partition: TopicIdPartition, records: bytes, acquired: Sequence[AcquiredRecords]) -> None:
        """The member has got records."""
        result = self.of(partition)
        result.records, self.has_records, self.are_empty = records, True, False
        result.acquired_records = [
            AcquiredRecordsField(first_offset=piece.first, last_offset=piece.last, delivery_count=piece.deliveries)
            for piece in acquired
        ]

    def response(self, lock_ms: int) -> ShareFetchResponse:
        """Everything, with the new leaders of partitions that have moved."""
        topics: dict[bytes, ShareFetchableTopicResponse] = {}
        for (topic_id, index), result in self._partitions.items():
            topics.setdefault(topic_id, ShareFetchableTopicResponse(topic_id=topic_id)).partitions.append(result)
            if ErrorCode.NOT_LEADER_OR_FOLLOWER in (result.error_code, result.acknowledge_error_code):
                result.current_leader = self._leaders.add(topic_id, index)
        return ShareFetchResponse(
            throttle_time_ms=self.throttle_ms,
            acquisition_lock_timeout_ms=lock_ms,
            responses=list(topics.values()),
            node_endpoints=self._leaders.endpoints(),
        )


class _NewLeaders:
    """Tells a client where partitions have moved (KIP-951)."""

    def __init__(self, metadata: MetadataCache, request: Request) -> None:
        self._metadata = metadata
        self._listener = request.listener
        self._ids: set[int] = set()

    def add(self, topic_id: bytes, index: int) -> ShareLeaderIdAndEpoch:
        """Id and epoch of the leader of a partition; -1 if it is unknown."""
        state = self._metadata.partition(self._metadata.topic_name(topic_id) or "", index)
        leader, epoch = (state.leader, state.leader_epoch) if state else (-1, -1)
        self._ids.add(leader)
        return ShareLeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)

    def endpoints(self) -> list[ShareNodeEndpoint]:
        """The addresses of these leaders."""
        return [
            ShareNodeEndpoint(node_id=leader, host=endpoint.host, port=endpoint.port)
            for leader in self._ids
            if (endpoint := self._metadata.endpoint(leader, self._listener)) is not None
        ]
