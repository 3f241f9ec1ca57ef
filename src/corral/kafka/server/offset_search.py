"""Looks an offset up at the leader of a partition, which may be another broker."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from corral.kafka.server.requests.request import Request

if TYPE_CHECKING:
    from corral.kafka.client.links import Links
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.protocol.schema import Message
    from corral.kafka.server.handlers.log_offsets import LogOffsetHandlers

_CONSUMER = -1
_VERSION = 7


@dataclass(frozen=True, slots=True)
class OffsetSearch:
    """See the module."""

    links: Links
    log_offsets: LogOffsetHandlers
    metadata: MetadataCache
    node_id: int

    async def find_offset(self, topic: str, partition: int, time: int) -> int | None:
        """What ListOffsets answers to a consumer; None if the leader cannot be asked now."""
        wanted = ListOffsetsTopic(
            name=topic, partitions=[ListOffsetsPartition(partition_index=partition, timestamp=time)]
        )
        request = ListOffsetsRequest(replica_id=_CONSUMER, topics=[wanted])
        leader = self.metadata.leader(topic, partition)
        if leader == self.node_id:
            answers: list[Message | bytes] = []
            search = self.log_offsets.list_offsets(Request(request, _VERSION, answers.append), request)
            if search is not None:
                await search
            response: Message | bytes | None = answers[0]
        else:
            response = await self.links.ask(leader, request)
        if not isinstance(response, ListOffsetsResponse):
            return None
        result = response.topics[0].partitions[0]
        return None if result.error_code else result.offset
