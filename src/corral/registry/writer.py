"""Appends to the topic in transactions. All instances share one transactional id, so the brokers fence all but one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import BrokerError, ClientError
from corral.kafka.client.transactions import TransactionalProducer
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.records.batch import TRANSACTIONAL, Record, build_batch

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.registry.records import Change


_TRANSACTION_TIMEOUT_MS: Final = 30_000
_NEEDS_NEW_EPOCH: Final = {
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_TXN_STATE,
    ErrorCode.TRANSACTION_ABORTABLE,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}


def transactional_id_of(topic: str) -> str:
    """The transactional id of all instances on a topic."""
    return f"corral-registry-{topic}"


class Writer(TransactionalProducer):
    """Methods raise ClientError. A transaction that does not commit leaves it closed."""

    def __init__(self, client: KafkaClient, partition: TopicPartition) -> None:
        super().__init__(client, transactional_id_of(partition.topic), _TRANSACTION_TIMEOUT_MS)
        self.is_open = False
        self._partition = partition

    async def open(self) -> None:
        await super().open()
        self.is_open = True

    async def begin(self) -> None:
        """Start a transaction."""
        self.is_open = False
        await self._add([self._partition])

    async def append(self, changes: Sequence[Change], now_ms: int) -> int:
        """Write one batch, and return its first offset."""
        batch = build_batch(
            [Record(index, now_ms, *change) for index, change in enumerate(changes)],
            attributes=TRANSACTIONAL,
            producer_id=self.producer_id,
            producer_epoch=self._epoch,
            base_sequence=self._take_sequence(self._partition, len(changes)),
        )
        leader = (await self._client.leaders([self._partition]))[self._partition]
        if isinstance(leader, ClientError):
            raise leader
        result = (await self._produce(await self._client.broker(leader), {self._partition: batch}))[self._partition]
        if result.error_code:
            raise self._translate(BrokerError(result.error_code), self._partition)
        return result.base_offset

    async def commit(self) -> None:
        await super().commit()
        self.is_open = True

    def _translate(self, error: BrokerError, _: TopicPartition | None, /) -> Exception:
        return BrokerError(error.code, is_retriable=True) if error.code in _NEEDS_NEW_EPOCH else error
