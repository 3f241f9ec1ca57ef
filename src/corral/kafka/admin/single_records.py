"""Write or read records exactly.

librdkafka replaces the timestamp 0 with the present time, and takes header names for UTF-8 without byte 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import ClientError, check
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
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import HEADER_BYTES, BatchHeader, Record, build_batch, read_records
from corral.kafka.records.compression import Codec

if TYPE_CHECKING:
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.partitions import TopicPartition

_TIMEOUT_MS: Final = 20_000
_ALL_IN_SYNC: Final = -1
_FETCH_BYTES: Final = 1 << 20
"""As much as librdkafka fetches of a partition."""


async def _leader(client: KafkaClient, partition: TopicPartition) -> BrokerConnection:
    leader = (await client.leaders([partition]))[partition]
    if isinstance(leader, ClientError):
        raise leader
    return await client.broker(leader)


async def produce_record(
    client: KafkaClient, partition: TopicPartition, record: Record, codec: Codec = Codec.NONE
) -> int:
    """Returns its offset. Raises ClientError. It is sent only once, because a retry could write it twice."""
    data = PartitionProduceData(index=partition.partition, records=build_batch([record], base_offset=0, codec=codec))
    request = ProduceRequest(
        acks=_ALL_IN_SYNC,
        timeout_ms=_TIMEOUT_MS,
        topic_data=[TopicProduceData(name=partition.topic, partition_data=[data])],
    )
    connection = await client.retry(lambda: _leader(client, partition))
    (result,) = (await connection.request(request, ProduceResponse)).responses[0].partition_responses
    check(result.error_code, result.error_message)
    return result.base_offset


async def fetch_records(client: KafkaClient, partition: TopicPartition, offset: int) -> list[Record]:
    """The records of the batch that has an offset, and of some later ones. Raises ClientError.

    Header names keep their bytes. The offset is missing if retention or compaction has deleted its record.
    """
    # A broker sends its first batch whole (KIP-74).
    wanted = FetchPartition(partition=partition.partition, fetch_offset=offset, partition_max_bytes=_FETCH_BYTES)
    request = FetchRequest(topics=[FetchTopic(topic=partition.topic, partitions=[wanted])])

    def decode(frame: memoryview, version: int, position: int) -> FetchResponse:
        # The next response overwrites the frame.
        return FetchResponse.decode(bytes(frame), version, position)

    async def attempt() -> bytes:
        response = await (await _leader(client, partition)).request_decoded(request, decode)
        check(response.error_code)
        (result,) = response.responses[0].partitions
        if result.error_code != ErrorCode.OFFSET_OUT_OF_RANGE:
            check(result.error_code)
        return bytes(result.records or b"")

    rest = memoryview(await client.retry(attempt))
    records: list[Record] = []
    try:
        # The last batch may be truncated.
        while len(rest) >= HEADER_BYTES and (header := BatchHeader.at(rest)).size <= len(rest):
            records += read_records(rest[: header.size], header, errors="surrogateescape")
            rest = rest[header.size :]
    except ProtocolError as error:
        raise ClientError(f"{partition} has a damaged batch at or after offset {offset}: {error}") from None
    return records
