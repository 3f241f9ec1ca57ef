"""What ``__consumer_offsets`` stores about streams groups."""

from __future__ import annotations

from corral.kafka.groups.stored import GroupKey, MemberKey
from corral.kafka.protocol.messages.streams_groups import Endpoint, KeyValue, Subtopology, TaskIds
from corral.kafka.protocol.schema import Message, Struct, array, int8, int32, int64, string, structure


class StreamsGroupMetadataKey(GroupKey, key=17, versions="0"):
    """Names a streams group."""


class StreamsGroupMetadataValue(Message, key=17, versions="0", flexible="0+"):
    """The epoch of a streams group."""

    epoch: int = int32()
    metadata_hash: int = int64()
    validated_topology_epoch: int = int32(default=-1, tag=0, tagged="0+")


class StreamsGroupMemberMetadataKey(MemberKey, key=19, versions="0"):
    """Names a member of a streams group."""


class StreamsGroupMemberMetadataValue(Message, key=19, versions="0", flexible="0+"):
    """What a member told about itself."""

    instance_id: str | None = string(nullable="0+")
    rack_id: str | None = string(nullable="0+")
    client_id: str = string()
    client_host: str = string()
    rebalance_timeout_ms: int = int32(default=-1)
    topology_epoch: int = int32()
    process_id: str = string()
    user_endpoint: Endpoint | None = structure(Endpoint, nullable="0+", default=None)
    client_tags: list[KeyValue] = array(KeyValue)


class StreamsGroupTargetAssignmentMetadataKey(GroupKey, key=20, versions="0"):
    """Names the target assignment of a streams group."""


class StreamsGroupTargetAssignmentMemberKey(MemberKey, key=21, versions="0"):
    """Names the target assignment of a member."""


class StreamsGroupTargetAssignmentMemberValue(Message, key=21, versions="0", flexible="0+"):
    """The tasks that a member should get."""

    active_tasks: list[TaskIds] = array(TaskIds)
    standby_tasks: list[TaskIds] = array(TaskIds)
    warmup_tasks: list[TaskIds] = array(TaskIds)


class StreamsGroupCurrentMemberAssignmentKey(MemberKey, key=22, versions="0"):
    """Names the current assignment of a member."""


class OwnedTasks(Struct):
    """Tasks of a subtopology, each with the epoch at which the member got it."""

    subtopology_id: str = string()
    partitions: list[int] = array(int32)
    assignment_epochs: list[int] | None = array(int32, nullable="0+", default=None, tag=0, tagged="0+")


class StreamsGroupCurrentMemberAssignmentValue(Message, key=22, versions="0", flexible="0+"):
    """The tasks that a member has, and those that it must give up."""

    member_epoch: int = int32()
    previous_member_epoch: int = int32()
    state: int = int8()
    active_tasks: list[OwnedTasks] = array(OwnedTasks)
    standby_tasks: list[OwnedTasks] = array(OwnedTasks)
    warmup_tasks: list[OwnedTasks] = array(OwnedTasks)
    active_tasks_pending_revocation: list[OwnedTasks] = array(OwnedTasks)
    standby_tasks_pending_revocation: list[OwnedTasks] = array(OwnedTasks)
    warmup_tasks_pending_revocation: list[OwnedTasks] = array(OwnedTasks)


class StreamsGroupTopologyKey(GroupKey, key=23, versions="0"):
    """Names the topology of a streams group."""


class StreamsGroupTopologyValue(Message, key=23, versions="0", flexible="0+"):
    """The topology that all members have."""

    epoch: int = int32()
    subtopologies: list[Subtopology] = array(Subtopology)
