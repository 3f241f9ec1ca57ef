"""Produce and ListOffsets requests for several partitions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.kafka.protocol.messages import data
from tests.support.kafka.running_broker import (
    KafkaConnection,
)

if TYPE_CHECKING:
    pass


def request_of(*batches: bytes, topic: str = "t", **fields: Any) -> data.ProduceRequest:
    """One batch for each of the first partitions."""
    partitions = [data.PartitionProduceData(index=index, records=batch) for index, batch in enumerate(batches)]
    topics = [data.TopicProduceData(name=topic, partition_data=partitions)]
    return data.ProduceRequest(
        **{"transactional_id": None, "acks": -1, "timeout_ms": 60_000, **fields}, topic_data=topics
    )


def outcomes(response: data.ProduceResponse) -> list[tuple[int, int]]:
    return [(each.error_code, each.base_offset) for each in response.responses[0].partition_responses]


async def look_up(client: KafkaConnection, *times: int, version: int = 7) -> list[tuple[int, int]]:
    wanted = [data.ListOffsetsPartition(partition_index=0, timestamp=each) for each in times]
    request = data.ListOffsetsRequest(replica_id=-1, topics=[data.ListOffsetsTopic(name="t", partitions=wanted)])
    return [(each.error_code, each.offset) for each in (await client.ask(request, version)).topics[0].partitions]
