"""The producers and consumers of the simulated applications. They share no reading or writing code with the tools."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.single_records import aborted_of, stable_end
from corral.kafka.client.client import CoordinatorType
from corral.kafka.client.errors import BrokerError, ClientError, UnavailableError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from corral.kafka.protocol.messages.transactions import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from corral.kafka.records.batch import build_batch, read_records, set_producer
from corral.kafka.records.fetched import whole_batches

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record

_TRANSACTION_TIMEOUT_MS: Final = 900_000
_PASSING: Final = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.CONCURRENT_TRANSACTIONS)


def _check(code: int) -> None:
    if code:
        raise BrokerError(code, is_retriable=code in _PASSING or None)


async def _leader(client: KafkaClient, partition: TopicPartition) -> BrokerConnection:
    leader = (await client.leaders([partition]))[partition]
    if isinstance(leader, ClientError):
        raise UnavailableError(str(leader))
    return await client.broker(leader)


class Producer:
    """An idempotent or transactional producer with one batch in flight. All methods retry, and raise ClientError."""

    def __init__(self, client: KafkaClient, transactional_id: str | None = None) -> None:
        self._client = client
        self._id = transactional_id
        self._producer_id = self._epoch = -1
        self._sequences: Counter[TopicPartition] = Counter()

    async def _coordinator(self) -> BrokerConnection:
        client = self._client
        return await (client.coordinator(self._id, CoordinatorType.TRANSACTION) if self._id else client.any_broker())

    async def _open(self) -> None:
        request = InitProducerIdRequest(transactional_id=self._id, transaction_timeout_ms=_TRANSACTION_TIMEOUT_MS)
        response = await (await self._coordinator()).request(request, InitProducerIdResponse)
        _check(response.error_code)
        self._producer_id, self._epoch = response.producer_id, response.producer_epoch

    async def _add(self, partition: TopicPartition) -> None:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self._id or "",
            v3_and_below_producer_id=self._producer_id,
            v3_and_below_producer_epoch=self._epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=partition.topic, partitions=[partition.partition])],
        )
        response = await (await self._coordinator()).request(request, AddPartitionsToTxnResponse)
        _check(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)

    async def send(self, partition: TopicPartition, records: Sequence[Record]) -> list[Record]:
        """Write one batch. Returns its records with the offsets and timestamps that they have in the log."""
        client = self._client
        if self._producer_id < 0:
            await client.retry(self._open)
        if self._id:
            await client.retry(lambda: self._add(partition))
        batch = bytearray(build_batch([record._replace(offset=index) for index, record in enumerate(records)]))
        set_producer(batch, self._producer_id, self._epoch, self._sequences[partition], transactional=bool(self._id))
        data = PartitionProduceData(index=partition.partition, records=memoryview(batch))
        topic = TopicProduceData(name=partition.topic, partition_data=[data])
        request = ProduceRequest(transactional_id=self._id, acks=-1, timeout_ms=5000, topic_data=[topic])

        async def attempt() -> tuple[int, int]:
            response = await (await _leader(client, partition)).request(request, ProduceResponse)
            result = response.responses[0].partition_responses[0]
            _check(result.error_code)
            return result.base_offset, result.log_append_time_ms

        first, appended_ms = await client.retry(attempt)
        self._sequences[partition] += len(records)
        return [
            record._replace(offset=offset, timestamp=record.timestamp if appended_ms < 0 else appended_ms)
            for offset, record in enumerate(records, first)
        ]

    async def end(self, *, commits: bool) -> None:
        """Commit or abort the open transaction."""
        request = EndTxnRequest(
            transactional_id=self._id or "",
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            committed=commits,
        )

        async def attempt() -> None:
            _check((await (await self._coordinator()).request(request, EndTxnResponse)).error_code)

        await self._client.retry(attempt)


class Polled(NamedTuple):
    """What one Fetch response gives to a consumer."""

    records: list[Record]
    position: int
    end: int
    """Up to where this consumer can read now."""
    high_watermark: int


async def poll(client: KafkaClient, partition: TopicPartition, position: int, *, committed: bool) -> Polled | None:
    """Fetch from an offset on, with retries. None: the offset is out of range. Raises ClientError."""
    wanted = FetchPartition(partition=partition.partition, fetch_offset=position, partition_max_bytes=1 << 20)
    request = FetchRequest(
        isolation_level=int(committed), topics=[FetchTopic(topic=partition.topic, partitions=[wanted])]
    )

    def decode(data: memoryview, version: int, start: int) -> FetchResponse:
        return FetchResponse.decode(memoryview(bytes(data)), version, start)

    async def attempt() -> Polled | None:
        response = await (await _leader(client, partition)).request_decoded(request, decode)
        data = response.responses[0].partitions[0]
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return None
        _check(data.error_code)
        batches, aborted, after = bytes(data.records or b""), aborted_of(data), position
        records: list[Record] = []
        for start, header in whole_batches(batches):
            after = max(after, header.last_offset + 1)
            begun = [each for each in aborted if each[0] == header.producer_id and each[1] <= header.last_offset]
            if header.is_control:
                aborted = [each for each in aborted if each not in begun]
            elif not begun:
                records += read_records(batches[start : start + header.size], header)
        end = stable_end(data) if committed else data.high_watermark
        return Polled([record for record in records if record.offset >= position], after, end, data.high_watermark)

    return await client.retry(attempt)
