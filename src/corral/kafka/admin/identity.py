"""Tells a topic from another one with the same name: by the ids of its cluster and of the topic itself (KIP-516)."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataRequestTopic, MetadataResponse

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.client.client import KafkaClient


__all__ = ["Identity", "fetch_identities"]


class Identity(NamedTuple):
    """None stands for an id that the broker does not have: topics have none before Kafka 2.8."""

    cluster_id: str | None
    topic_id: str | None

    def conflict(self, now: Identity | None, address: str) -> str | None:
        """Why the topic that a cluster has now is not this one; None if no id differs."""
        if now is None:
            return f"{address} does not have the topic any more"
        if None not in (self.cluster_id, now.cluster_id) and self.cluster_id != now.cluster_id:
            return f"{address} is another cluster than before (id {now.cluster_id}, not {self.cluster_id})"
        if None not in (self.topic_id, now.topic_id) and self.topic_id != now.topic_id:
            return f"the topic was deleted and created again at {address}"
        return None


async def fetch_identities(
    client: KafkaClient, topics: Iterable[str], broker: int | None = None
) -> dict[str, Identity]:
    """The identity of each of these topics that exists, as one broker knows it. Raises ClientError."""
    named = [MetadataRequestTopic(name=name) for name in sorted(set(topics))]
    connection = await (client.any_broker() if broker is None else client.broker(broker))
    metadata = await connection.request(
        MetadataRequest(topics=named, allow_auto_topic_creation=False), MetadataResponse
    )
    return {
        topic.name or "": Identity(metadata.cluster_id or None, topic.topic_id.hex() if any(topic.topic_id) else None)
        for topic in metadata.topics
        if topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    }
