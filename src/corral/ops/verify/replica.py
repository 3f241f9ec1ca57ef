"""Reads one replica of a partition, whether it leads or follows (KIP-392)."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from corral.kafka.client.errors import BrokerError, ClientError, UnavailableError, UnsupportedError, check
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from corral.kafka.protocol.partitions import EARLIEST
from corral.kafka.protocol.primitives import ProtocolError
from corral.ops.verify.batches import hide_aborted, split_batches
from corral.ops.verify.results import DifferenceError, MovedError, NotComparableError, UnreadableError
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.ops.verify.batches import Batch
    from corral.ops.verify.meter import Meter

T = TypeVar("T")

EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
_FIRST_VERSIONS: Final = {EARLIEST_LOCAL: 8, LATEST_TIERED: 9}
"""The versions of ListOffsets that know these timestamps (KIP-405, KIP-1005)."""
_ANY_REPLICA: Final = -2
"""As the replica id of ListOffsets, it lets a follower respond. A broker's id would count as replication."""
_FOLLOWERS_SINCE: Final = 11
_EMPTY_RESPONSES: Final = 3
"""After this many in a row, a local log has no record between the offset and its end (KAFKA-17076)."""
_WAIT_MS: Final = 100


class Bounds(NamedTuple):
    """What consumers can read of a replica."""

    start: int
    stable: int
    """The last stable offset."""
    high_watermark: int


class _Response(NamedTuple):
    code: int
    bounds: Bounds
    batches: list[Batch]
    size: int
    throttle_ms: int
    damage: str | None = None


def _tiered_timeout_s() -> float:
    """How long a broker may respond without records, as it does while it waits for tiered storage."""
    return 2 * timeouts.job_s()


class Replica:
    """One broker's copy of a partition. Methods raise UnreadableError, MovedError and NotComparableError."""

    def __init__(
        self, client: KafkaClient, partition: TopicPartition, broker: int, meter: Meter, silent: dict[int, str]
    ) -> None:
        """``silent`` has the brokers that did not respond, with the reason. Other partitions do not wait for them."""
        self.broker = broker
        self.bounds = Bounds(0, 0, 0)
        """From the latest response."""
        self.start = 0
        """The first offset that is read from it."""
        self.is_tiered = False
        self._client = client
        self._partition = partition
        self._meter = meter
        self._silent = silent

    async def _retry(self, send: Callable[[BrokerConnection], Awaitable[T]]) -> T:
        async def attempt() -> T:
            if self.broker in self._silent:
                raise UnreadableError(self.broker, self._silent[self.broker])
            return await send(await self._client.broker(self.broker))

        try:
            return await self._client.retry(attempt, timeouts.query_s())
        except ClientError as error:
            reason = f"broker {self.broker} cannot be read: {error}"
            if error.code == ErrorCode.OFFSET_OUT_OF_RANGE:
                raise MovedError(f"the log of broker {self.broker} was cut while it was read") from error
            if error.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise NotComparableError("this user lacks READ on the topic") from error
            if isinstance(error, UnavailableError):
                self._silent[self.broker] = reason
            raise UnreadableError(self.broker, reason) from error

    async def list_offset(self, timestamp: int) -> int:
        """The offset for one of the special timestamps of ListOffsets; -1 if the broker does not know it."""
        wanted = ListOffsetsPartition(partition_index=self._partition.partition, timestamp=timestamp)
        topic = ListOffsetsTopic(name=self._partition.topic, partitions=[wanted])
        request = ListOffsetsRequest(
            replica_id=_ANY_REPLICA, topics=[topic], timeout_ms=int(self._client.timeout_s * 500)
        )

        async def send(connection: BrokerConnection) -> int:
            if connection.version(FetchRequest) < _FOLLOWERS_SINCE:
                raise UnsupportedError("only Kafka 2.4 and later let clients read followers")
            if connection.version(ListOffsetsRequest) < _FIRST_VERSIONS.get(timestamp, 0):
                return -1
            for row in (
                row
                for each in (await connection.request(request, ListOffsetsResponse)).topics
                for row in each.partitions
            ):
                check(row.error_code)
                return row.offset
            raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

        return await self._retry(send)

    async def local_start(self) -> int:
        """The offset at which the broker's own files begin."""
        start = await self.list_offset(EARLIEST_LOCAL) if self.is_tiered else -1
        return start if start >= 0 else await self.list_offset(EARLIEST)

    async def _fetch(self, offset: int, max_bytes: int, *, committed: bool, wait_ms: int = 0) -> _Response:
        wanted = FetchPartition(partition=self._partition.partition, fetch_offset=offset, partition_max_bytes=max_bytes)
        topic = FetchTopic(topic=self._partition.topic, partitions=[wanted])
        request = FetchRequest(max_wait_ms=wait_ms, min_bytes=1, isolation_level=int(committed), topics=[topic])

        def decode(frame: memoryview, version: int, position: int) -> _Response:
            response = FetchResponse.decode(frame, version, position)
            data = next((data for each in response.responses for data in each.partitions), None)
            if data is None:
                # A broker leaves the partitions out when the client is over its quota.
                return _Response(response.error_code, self.bounds, [], 0, response.throttle_time_ms or _WAIT_MS)
            bounds = Bounds(data.log_start_offset, data.last_stable_offset, data.high_watermark)
            records = memoryview(data.records or b"")
            result = _Response(data.error_code, bounds, [], len(records), response.throttle_time_ms)
            try:
                batches = split_batches(records, offset)
                hide_aborted(batches, ((row.first_offset, row.producer_id) for row in data.aborted_transactions or ()))
            except ProtocolError as error:
                return result._replace(damage=str(error))
            return result._replace(batches=batches)

        async def send(connection: BrokerConnection) -> _Response:
            response = await connection.request_decoded(request, decode)
            check(response.code)
            return response

        response = await self._retry(send)
        self.bounds = response.bounds
        await self._meter.spend(response.size)
        if response.throttle_ms:
            await asyncio.sleep(response.throttle_ms / 1000)
        return response

    async def probe(self, offset: int) -> Bounds:
        """Update :attr:`bounds` with a fetch of one batch."""
        backoff = self._client.backoff(_tiered_timeout_s())
        while (response := await self._fetch(offset, 1, committed=True)).throttle_ms and not response.size:
            if backoff.expired:
                raise UnreadableError(self.broker, f"broker {self.broker} throttles this client")
        return self.bounds

    async def read(self, offset: int, *, committed: bool, max_bytes: int | None = None) -> tuple[list[Batch], int]:
        """The next batches from an offset on, and the offset that follows them. Raises DifferenceError, too."""
        backoff = self._client.backoff(_tiered_timeout_s() if self.is_tiered else timeouts.change_s())
        empty, wait_ms = 0, 0
        while True:
            size = max_bytes or self._meter.request_bytes
            response = await self._fetch(offset, size, committed=committed, wait_ms=wait_ms)
            if response.batches:
                return response.batches, response.batches[-1].last_offset + 1
            if response.damage is not None or response.size:
                damage = response.damage or "it sends only a part of a batch"
                raise DifferenceError(offset, f"the log of broker {self.broker} is damaged: {damage}")
            end = self.bounds.stable if committed else self.bounds.high_watermark
            # The high watermark of a broker that has restarted is behind for a moment.
            is_gap = offset < end and not response.throttle_ms and not self.is_tiered
            empty = empty + 1 if is_gap else 0
            if empty == _EMPTY_RESPONSES:
                return [], end
            if backoff.expired and not response.throttle_ms:
                raise UnreadableError(self.broker, f"broker {self.broker} sends no records from offset {offset} on")
            wait_ms = _WAIT_MS
            await asyncio.sleep(backoff.next())
