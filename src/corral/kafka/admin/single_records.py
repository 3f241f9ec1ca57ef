"""Produce and Fetch requests, to write or read records exactly.

librdkafka replaces the timestamp 0 with the present time, and takes header names for UTF-8 without byte 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.kafka.client.errors import ClientError, check
from corral.kafka.protocol.messages.data import (
    FetchPartition,
    FetchPartitionData,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from corral.kafka.records.batch import Record, build_batch
from corral.kafka.records.compression import Codec
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.partitions import TopicPartition

_ALL_IN_SYNC: Final = -1


_PARTITION_BYTES: Final = 1 << 20
"""As much as librdkafka fetches of a partition."""


async def produce_batch(
    leader: BrokerConnection, partition: TopicPartition, batch: bytes | bytearray
) -> PartitionProduceResponse:
    """Write one batch with ``acks=all``, outside a transaction. The caller checks the error code."""
    data = PartitionProduceData(index=partition.partition, records=memoryview(batch))
    topic = TopicProduceData(name=partition.topic, partition_data=[data])
    request = ProduceRequest(acks=_ALL_IN_SYNC, timeout_ms=round(timeouts.change_s() * 1000), topic_data=[topic])
    return (await leader.request(request, ProduceResponse)).responses[0].partition_responses[0]


async def fetch_batches(
    leader: BrokerConnection,
    offsets: Mapping[TopicPartition, int],
    partition_bytes: int = _PARTITION_BYTES,
    **fields: Any,
) -> FetchResponse:
    """Fetch from these offsets on. ``fields`` are those of the request. The caller checks the error codes.

    A broker fills its response in the order of ``offsets``, and sends the first batch whole (KIP-74).
    """
    topics = []
    for (topic, index), offset in offsets.items():
        wanted = FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=partition_bytes)
        # One entry for each partition keeps their order.
        topics.append(FetchTopic(topic=topic, partitions=[wanted]))
    return await leader.request_decoded(FetchRequest(topics=topics, **fields), decode_fetch)


def decode_fetch(data: memoryview, version: int, position: int) -> FetchResponse:
    """Decode a response, and copy its records: the buffer is used again."""
    response = FetchResponse.decode(data, version, position)
    for topic in response.responses:
        for partition in topic.partitions:
            partition.records = bytes(partition.records or b"")
    return response


def aborted_of(data: FetchPartitionData) -> list[tuple[int, int]]:
    """Producer id and first offset of each aborted transaction in a response."""
    return [(aborted.producer_id, aborted.first_offset) for aborted in data.aborted_transactions or ()]


def stable_end(data: FetchPartitionData) -> int:
    """The offset up to which a consumer of committed records can read."""
    return data.last_stable_offset if data.last_stable_offset >= 0 else data.high_watermark


async def _leader(client: KafkaClient, partition: TopicPartition) -> BrokerConnection:
    leader = (await client.leaders([partition]))[partition]
    if isinstance(leader, ClientError):
        raise leader
    return await client.broker(leader)


async def produce_record(
    client: KafkaClient, partition: TopicPartition, record: Record, codec: Codec = Codec.NONE
) -> int:
    """Returns its offset. Raises ClientError. It is sent only once, because a retry could write it twice."""
    leader = await client.retry(lambda: _leader(client, partition))
    result = await produce_batch(leader, partition, build_batch([record], base_offset=0, codec=codec))
    check(result.error_code, result.error_message)
    return result.base_offset
