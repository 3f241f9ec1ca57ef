"""Structures that several messages have. None of their fields depends on a version."""

from __future__ import annotations

from corral.kafka.protocol.schema import Struct, array, int16, int32, string, uuid


class TopicIdPartitions(Struct):
    """Partitions of a topic that is named by its id."""

    topic_id: bytes = uuid()
    partitions: list[int] = array(int32)


class DescribedTopicPartitions(Struct):
    """Partitions of a topic, with its id and its name."""

    topic_id: bytes = uuid()
    topic_name: str = string()
    partitions: list[int] = array(int32)


class HeartbeatAssignment(Struct):
    """What a heartbeat gives a member of a consumer or share group."""

    topic_partitions: list[TopicIdPartitions] = array(TopicIdPartitions)


class DescribedAssignment(Struct):
    """The partitions of a member of a consumer or share group, for administrators."""

    topic_partitions: list[DescribedTopicPartitions] = array(DescribedTopicPartitions)


class PartitionError(Struct):
    """The result for a partition that is only an error code."""

    partition_index: int = int32()
    error_code: int = int16()
