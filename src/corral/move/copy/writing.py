"""Writes record batches to the target in transactions."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import BrokerError, UnavailableError
from corral.kafka.client.transactions import TransactionalProducer
from corral.kafka.copying.batches import stamp
from corral.kafka.copying.errors import REFUSED, CopyError, PartitionError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.copying.batches import Copied, CopiedRange
    from corral.kafka.copying.client import CopyClient


_TRANSACTION_TIMEOUT_MS: Final = 60_000
_REQUEST_BYTES: Final = 8 << 20
_REPLACED: Final = {ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED}
"""INVALID_PRODUCER_ID_MAPPING is not among them: the id of an idle slot has expired, and a new writer renews it."""
_NOT_READY: Final = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
}
_ADVICE: Final[Mapping[int, str]] = {
    ErrorCode.MESSAGE_TOO_LARGE: "; raise max.message.bytes of the topic there. If its compression.type makes the"
    " broker unpack batches, set that to producer until they are copied",
    ErrorCode.INVALID_RECORD: "; if a compacted topic has older records without keys, set cleanup.policy=delete,"
    " retention.ms=-1 and retention.bytes=-1 there until they are copied",
}
_FORBIDDEN: Final = {
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.INVALID_TRANSACTION_TIMEOUT,
}


class TakenOverError(Exception):
    """Another worker copies the same partitions."""


class TimeRuleError(PartitionError):
    """A topic replaces or refuses timestamps although its rules are suspended. A broker may not know that yet."""


class Writer(TransactionalProducer):
    """A producer with transactions, one after the other.

    It repeats no record: after an error, a new writer with the same id ends the open transaction, and the work begins
    again where the last one was committed. Methods raise ClientError, CopyError, TakenOverError.
    """

    _WAITS_FOR = _NOT_READY

    def __init__(self, target: CopyClient, transactional_id: str, keeps_times: Container[str] = ()) -> None:
        """``keeps_times`` has the topics that must keep the timestamps of their records."""
        super().__init__(target.another(), transactional_id, _TRANSACTION_TIMEOUT_MS)
        self._keeps_times = keeps_times
        self._producing = target.another()
        """Responses of the coordinator must not wait behind large requests."""
        self._address = target.address
        self._sent: list[asyncio.Task[list[tuple[TopicPartition, CopiedRange]]]] = []

    def close(self) -> None:
        """End the connections. The broker aborts a transaction that is still open."""
        for task in self._sent:
            task.cancel()
        self._client.close()
        self._producing.close()

    async def write(self, batches: Mapping[TopicPartition, Sequence[Copied]]) -> None:
        """Send batches; :meth:`flush` waits for the responses."""
        await self._add(batches)
        # A request takes one batch for each partition.
        for turn in range(max(map(len, batches.values()), default=0)):
            requests: defaultdict[int, list[tuple[TopicPartition, Copied]]] = defaultdict(list)
            for partition, found in batches.items():
                if turn < len(found):
                    requests[await self._producing.leader_id(partition)].append((partition, found[turn]))
            for leader, parts in requests.items():
                # On one connection, the requests of the tasks go out in the order in which the tasks are made.
                self._send(await self._producing.broker(leader), parts)
        # Let the requests go out in this order.
        await asyncio.sleep(0)

    def _send(self, leader: BrokerConnection, parts: list[tuple[TopicPartition, Copied]]) -> None:
        """Send batches to a broker, in several requests if they are large."""
        size = 0
        request: list[tuple[TopicPartition, Copied]] = []
        for partition, batch in parts:
            if request and size + len(batch.data) > _REQUEST_BYTES:
                self._sent.append(asyncio.create_task(self._write_request(leader, request)))
                request, size = [], 0
            request.append((partition, batch))
            size += len(batch.data)
            stamp(batch.data, self.producer_id, self._epoch, self._take_sequence(partition, batch.record_count))
        self._sent.append(asyncio.create_task(self._write_request(leader, request)))

    async def _write_request(
        self, leader: BrokerConnection, parts: list[tuple[TopicPartition, Copied]]
    ) -> list[tuple[TopicPartition, CopiedRange]]:
        results = await self._produce(leader, {partition: batch.data for partition, batch in parts})
        copied: list[tuple[TopicPartition, CopiedRange]] = []
        for partition, batch in parts:
            result = results[partition]
            is_replaced = not result.error_code and result.log_append_time_ms >= 0
            if partition.topic in self._keeps_times and (
                is_replaced or result.error_code == ErrorCode.INVALID_TIMESTAMP
            ):
                raise TimeRuleError(partition, f"{self._address} replaces or refuses timestamps (message.timestamp.*)")
            if result.error_code in REFUSED:
                reason = f"{BrokerError(result.error_code, result.error_message)}{_ADVICE.get(result.error_code, '')}"
                raise PartitionError(partition, f"{self._address} refuses records: {reason}")
            if result.error_code:
                raise self._translate(BrokerError(result.error_code, result.error_message), partition)
            copied.extend((partition, each) for each in batch.ranges(result.base_offset))
        return copied

    async def flush(self) -> dict[TopicPartition, list[CopiedRange]]:
        """Wait until all batches are acknowledged. Returns where their records are now."""
        copied: defaultdict[TopicPartition, list[CopiedRange]] = defaultdict(list)
        sent, self._sent = self._sent, []
        try:
            for found in await asyncio.gather(*sent):
                for partition, copied_range in found:
                    copied[partition].append(copied_range)
        finally:
            for task in sent:
                task.cancel()
        return copied

    def _translate(self, error: BrokerError, partition: TopicPartition | None, /) -> Exception:
        if partition is not None and error.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            return PartitionError(partition, f"{self._address} refuses records: this user lacks the ACL Write")
        if error.code in _REPLACED:
            return TakenOverError()
        if error.code in _FORBIDDEN:
            return CopyError(f"{self._address}: {error}")
        if error.code in _NOT_READY:
            return UnavailableError(f"{self._address} is not ready for a transaction: {error}")
        return UnavailableError(f"{self._address}: {error}")
