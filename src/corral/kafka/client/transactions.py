"""The client's side of Kafka's transactions (KIP-98), for callers that build their own record batches."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, ClassVar, Final, TypeVar

from corral.kafka.client.client import CoordinatorType
from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from corral.kafka.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from corral.kafka.protocol.partitions import TopicPartition, by_topic
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.messages.data import PartitionProduceResponse
    from corral.kafka.protocol.schema import Message

R = TypeVar("R", InitProducerIdResponse, AddPartitionsToTxnResponse, EndTxnResponse)

_ALL_IN_SYNC: Final = -1
_SEQUENCE_END: Final = 1 << 31


class TransactionalProducer:
    """Runs one transaction after the other. It never sends a batch again: after an error, call :meth:`open`.

    Methods raise ClientError, and what a subclass makes of error codes.
    """

    _WAITS_FOR: ClassVar[Container[int]] = (ErrorCode.CONCURRENT_TRANSACTIONS,)
    """After these errors the coordinator is asked again. It takes a few milliseconds to complete a transaction."""

    def __init__(self, client: KafkaClient, transactional_id: str, timeout_ms: int) -> None:
        self.transactional_id = transactional_id
        self.producer_id = self._epoch = -1
        self._client = client
        self._timeout_ms = timeout_ms
        self._sequences: dict[TopicPartition, int] = {}
        self._added: set[TopicPartition] = set()
        """The partitions of the open transaction."""

    async def open(self) -> None:
        """Fence the previous producer with this id. Its last transaction is then committed or aborted."""
        request = InitProducerIdRequest(transactional_id=self.transactional_id, transaction_timeout_ms=self._timeout_ms)
        response = await self._ask_coordinator(request, InitProducerIdResponse)
        self.producer_id, self._epoch = response.producer_id, response.producer_epoch
        self._sequences.clear()
        self._added.clear()

    async def commit(self) -> None:
        """After an error, only the partitions can tell whether the transaction has committed."""
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self._epoch,
            committed=True,
        )
        await self._ask_coordinator(request, EndTxnResponse)
        self._added.clear()

    async def _add(self, partitions: Iterable[TopicPartition]) -> None:
        """Add partitions to the transaction. The first one begins it."""
        if not (new := {*partitions} - self._added):
            return
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self._epoch,
            v3_and_below_topics=[
                AddPartitionsToTxnTopic(name=name, partitions=indexes)
                for name, indexes in by_topic(sorted(new)).items()
            ],
        )
        await self._ask_coordinator(request, AddPartitionsToTxnResponse)
        self._added |= new

    def _take_sequence(self, partition: TopicPartition, record_count: int) -> int:
        """The base sequence of the partition's next batch."""
        sequence = self._sequences.get(partition, 0)
        self._sequences[partition] = (sequence + record_count) % _SEQUENCE_END
        return sequence

    async def _produce(
        self, leader: BrokerConnection, batches: Mapping[TopicPartition, bytes | bytearray]
    ) -> dict[TopicPartition, PartitionProduceResponse]:
        """Send one request. The caller checks the error codes."""
        topics: dict[str, TopicProduceData] = {}
        for (name, index), batch in batches.items():
            data = topics.setdefault(name, TopicProduceData(name=name))
            data.partition_data.append(PartitionProduceData(index=index, records=memoryview(batch)))
        request = ProduceRequest(
            transactional_id=self.transactional_id,
            acks=_ALL_IN_SYNC,
            timeout_ms=int(self._client.timeout_s * 1000),
            topic_data=list(topics.values()),
        )
        response = await self._client.request(leader, request, ProduceResponse)
        return {
            TopicPartition(topic.name, result.index): result
            for topic in response.responses
            for result in topic.partition_responses
        }

    def _translate(self, error: BrokerError, partition: TopicPartition | None, /) -> Exception:
        """What to raise for an error of the coordinator, which may be about one partition."""
        raise NotImplementedError

    async def _ask_coordinator(self, request: Message, response_type: type[R]) -> R:
        backoff = Backoff(0.002, 0.2, timeout_s=self._client.timeout_s, clock=asyncio.get_running_loop().time)
        while True:
            partition: TopicPartition | None = None
            try:
                coordinator = await self._client.coordinator(self.transactional_id, CoordinatorType.TRANSACTION)
            except BrokerError as refusal:
                error = refusal
            else:
                response = await self._client.request(coordinator, request, response_type)
                code, partition = _error_in(response)
                if not code:
                    return response
                error = BrokerError(code)
            self._client.invalidate(error.code)
            if error.code not in self._WAITS_FOR or backoff.expired:
                raise self._translate(error, partition)
            await asyncio.sleep(backoff.next())


def _error_in(
    response: InitProducerIdResponse | AddPartitionsToTxnResponse | EndTxnResponse,
) -> tuple[int, TopicPartition | None]:
    if not isinstance(response, AddPartitionsToTxnResponse):
        return response.error_code, None
    errors = [
        (result.partition_error_code, TopicPartition(topic.name, result.partition_index))
        for topic in response.results_by_topic_v3_and_below
        for result in topic.results_by_partition
        if result.partition_error_code
    ]
    # If one partition is refused, the others are not attempted.
    errors.sort(key=lambda error: error[0] == ErrorCode.OPERATION_NOT_ATTEMPTED)
    return errors[0] if errors else (0, None)
