"""Requests of consumer groups whose coordinator assigns the partitions (KIP-848)."""

from __future__ import annotations

from corral.kafka.protocol.messages.common import (
    DescribedAssignment,
    HeartbeatAssignment,
    TopicIdPartitions,
)
from corral.kafka.protocol.schema import Message, Struct, array, boolean, int8, int16, int32, string, structure


class ConsumerGroupHeartbeatRequest(Message, key=68, versions="0-1", flexible="0+"):
    """Joins, stays in or leaves a group. It has only what changed since the last one."""

    group_id: str = string()
    member_id: str = string()
    member_epoch: int = int32()
    instance_id: str | None = string(nullable="0+", default=None)
    rack_id: str | None = string(nullable="0+", default=None)
    rebalance_timeout_ms: int = int32(default=-1)
    subscribed_topic_names: list[str] | None = array(string, nullable="0+", default=None)
    subscribed_topic_regex: str | None = string("1+", nullable="0+", default=None)
    server_assignor: str | None = string(nullable="0+", default=None)
    topic_partitions: list[TopicIdPartitions] | None = array(TopicIdPartitions, nullable="0+", default=None)


class ConsumerGroupHeartbeatResponse(Message, key=68, versions="0-1", flexible="0+"):
    """The epoch of the member and, if it changed, its assignment."""

    throttle_time_ms: int = int32()
    error_code: int = int16()
    error_message: str | None = string(nullable="0+", default=None)
    member_id: str | None = string(nullable="0+", default=None)
    member_epoch: int = int32()
    heartbeat_interval_ms: int = int32()
    assignment: HeartbeatAssignment | None = structure(HeartbeatAssignment, nullable="0+", default=None)


class ConsumerGroupDescribeRequest(Message, key=69, versions="0-1", flexible="0+"):
    """Asks for the state and the members of groups."""

    group_ids: list[str] = array(string)
    include_authorized_operations: bool = boolean()


class ConsumerGroupDescribeMember(Struct):
    member_id: str = string()
    instance_id: str | None = string(nullable="0+", default=None)
    rack_id: str | None = string(nullable="0+", default=None)
    member_epoch: int = int32()
    client_id: str = string()
    client_host: str = string()
    subscribed_topic_names: list[str] = array(string)
    subscribed_topic_regex: str | None = string(nullable="0+", default=None)
    assignment: DescribedAssignment = structure(DescribedAssignment)
    target_assignment: DescribedAssignment = structure(DescribedAssignment)
    member_type: int = int8("1+", default=-1, ignorable=True)


class DescribedConsumerGroup(Struct):
    error_code: int = int16()
    error_message: str | None = string(nullable="0+", default=None)
    group_id: str = string()
    group_state: str = string()
    group_epoch: int = int32()
    assignment_epoch: int = int32()
    assignor_name: str = string()
    members: list[ConsumerGroupDescribeMember] = array(ConsumerGroupDescribeMember)
    authorized_operations: int = int32(default=-(2**31))


class ConsumerGroupDescribeResponse(Message, key=69, versions="0-1", flexible="0+"):
    """State, epochs and members of each group."""

    throttle_time_ms: int = int32()
    groups: list[DescribedConsumerGroup] = array(DescribedConsumerGroup)
