"""A member of a share group."""

from __future__ import annotations

from typing import Any

from corral.kafka.protocol.messages.share_groups import (
    ShareAcknowledgement,
    ShareAcknowledgeRequest,
    ShareFetchPartition,
    ShareFetchRequest,
    ShareFetchTopic,
)
from tests.support.kafka.running_broker import KafkaConnection


class Worker:
    """A member of the share group ``g`` that reads the topic ``t``."""

    def __init__(self, client: KafkaConnection, member_id: str, topic_id: bytes) -> None:
        self.client = client
        self.member_id = member_id
        self.topic_id = topic_id

    async def fetch(self, epoch: int, max_wait_ms: int = 0) -> Any:
        topics = [ShareFetchTopic(topic_id=self.topic_id, partitions=[ShareFetchPartition(partition_index=0)])]
        request = ShareFetchRequest(
            group_id="g",
            member_id=self.member_id,
            share_session_epoch=epoch,
            max_wait_ms=max_wait_ms,
            min_bytes=1,
            max_records=500,
            batch_size=500,
            topics=topics if epoch == 0 else [],
        )
        return await self.client.ask(request, 2)

    async def accept(self, epoch: int, first: int, last: int, *, renews: bool = False) -> Any:
        return await self.acknowledge(epoch, first, last, [4 if renews else 1])

    async def acknowledge(self, epoch: int, first: int, last: int, types: list[int]) -> Any:
        batch = ShareAcknowledgement(first_offset=first, last_offset=last, acknowledge_types=types)
        partition = ShareFetchPartition(partition_index=0, acknowledgement_batches=[batch])
        request = ShareAcknowledgeRequest(
            group_id="g",
            member_id=self.member_id,
            share_session_epoch=epoch,
            is_renew_ack=4 in types,
            topics=[ShareFetchTopic(topic_id=self.topic_id, partitions=[partition])],
        )
        return await self.client.ask(request, 2)


def acquired(response: Any) -> list[tuple[int, int, int]]:
    return [
        (piece.first_offset, piece.last_offset, piece.delivery_count)
        for topic in response.responses
        for partition in topic.partitions
        for piece in partition.acquired_records
    ]
