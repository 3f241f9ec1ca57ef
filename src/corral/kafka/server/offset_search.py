"""Looks an offset up at the leader of a partition, which may be another broker."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from corral.kafka.server.handlers.log_offsets import list_offsets
from corral.kafka.server.requests.request import Request

if TYPE_CHECKING:
    from corral.kafka.protocol.schema import Message
    from corral.kafka.server.broker import Broker

_CONSUMER = -1
_VERSION = 7


async def find_offset(broker: Broker, topic: str, partition: int, time: int) -> int | None:
    """What ListOffsets answers to a consumer; None if the leader cannot be asked now."""
    wanted = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=partition, timestamp=time)])
    request = ListOffsetsRequest(replica_id=_CONSUMER, topics=[wanted])
    leader = broker.metadata.leader(topic, partition)
    if leader == broker.node_id:
        answers: list[Message | bytes] = []
        search = list_offsets(broker, Request(request, _VERSION, answers.append))
        if search is not None:
            await search
        response: Message | bytes | None = answers[0]
    else:
        response = await broker.links.ask(leader, request)
    if not isinstance(response, ListOffsetsResponse):
        return None
    result = response.topics[0].partitions[0]
    return None if result.error_code else result.offset
