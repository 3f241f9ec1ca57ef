"""OffsetCommit requests."""

from __future__ import annotations

from typing import Any

from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.support.kafka.groups import Topics


def commit_request(offset: int, *, topic: str = "t", partition: int = 0, **fields: Any) -> OffsetCommitRequest:
    one = OffsetCommitRequestPartition(partition_index=partition, committed_offset=offset, committed_metadata="m")
    by_id = Topics.topic_id(topic) if fields.pop("by_id", False) else bytes(16)
    topics = [OffsetCommitRequestTopic(name="" if any(by_id) else topic, topic_id=by_id, partitions=[one])]
    return OffsetCommitRequest(group_id="g", topics=topics, **fields)
