"""Streams groups (KIP-1071): the instances of a Kafka Streams application share its tasks.

The first member tells the coordinator what the application does. From that the coordinator works out which topics it
needs and how many tasks it has, see ``topology.py``.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from corral.kafka.groups.group import GroupContext
from corral.kafka.groups.incremental_group import RecordKeys
from corral.kafka.groups.offsets.committed import CommittedOffsets
from corral.kafka.groups.ports import TopicFilter
from corral.kafka.groups.reconciling_group import ReconcilingGroup
from corral.kafka.groups.records import StoredRecord
from corral.kafka.groups.streams.member import StreamsMember, as_task_ids, read_tasks
from corral.kafka.groups.streams.stored import (
    StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupMemberMetadataKey,
    StreamsGroupMetadataKey,
    StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTopologyKey,
    StreamsGroupTopologyValue,
)
from corral.kafka.groups.streams.tasks import NO_TASKS, Role, Task, TaskId, Tasks, Work, Worker, assign_tasks
from corral.kafka.groups.streams.topology import Plan, plan
from corral.kafka.groups.topic_patterns import matching_topics
from corral.kafka.protocol.messages.streams_groups import (
    DescribedStreamsGroup,
    DescribedSubtopology,
    DescribedTasks,
    DescribedTopology,
    EndpointToPartitions,
    EndpointTopicPartition,
    StreamsGroupDescribeMember,
    Topology,
)

ASSIGNOR = "sticky"
_FIRST_EPOCH = 2
"""Members that join have epoch 1 until the first assignment, because 0 would let them join again."""


class StreamsGroup(ReconcilingGroup[StreamsMember, Task]):
    """The members of an application, its topology, and who has each task."""

    TYPE = "streams"
    KEYS = RecordKeys(
        StreamsGroupCurrentMemberAssignmentKey,
        StreamsGroupTargetAssignmentMemberKey,
        StreamsGroupMemberMetadataKey,
        StreamsGroupTargetAssignmentMetadataKey,
        (StreamsGroupTopologyKey, StreamsGroupMetadataKey),
    )
    MEMBER = StreamsMember

    def __init__(self, group_id: str, context: GroupContext, offsets: CommittedOffsets) -> None:
        super().__init__(group_id, context, offsets)
        self.topology: Topology | None = None
        self.plan = Plan({}, (), None)
        self.endpoint_epoch = 0
        """Grows when tasks move to other addresses."""
        self.shutdown_by = ""
        """The member that has asked all others to end, too."""
        self._assign_from_ms: int | None = None
        """The first member waits until then for others, so that tasks do not move at once."""
        self._hash = self._plan_hash = 0
        """Stand for the plan of the last epoch, and for the newest one."""
        self._seen_version = -1
        self._seen_filters: set[TopicFilter] = set()
        self._owners: dict[TaskId, str] = {}
        """The member that has a task as its active one, or has yet to give it up."""
        self._holders: dict[tuple[str, TaskId], str] = {}
        """The member of a process that has any copy of a task: the directory that they share holds only one."""

    # What the group looks like from outside

    @property
    def state_name(self) -> str:
        return "NotReady" if self.members and self.plan.problem else super().state_name

    def is_subscribed_to(self, topic: str) -> bool:
        if not self.members or self.topology is None:
            return self.has_members
        # The plan cannot tell: it is empty while a topic is missing, and after a load until the first heartbeat.
        return any(
            topic in each.source_topics
            or any(topic == source.name for source in each.repartition_source_topics)
            or any(matching_topics(pattern, [topic]) for pattern in each.source_topic_regex)
            for each in self.topology.subtopologies
        )

    @property
    def is_settled(self) -> bool:
        # A member with an older topology may read other topics.
        epoch = None if self.topology is None else self.topology.epoch
        is_current = all(each.topology_epoch == epoch for each in self.members.values())
        return is_current and self.state_name in ("Empty", "Stable")

    def describe(self) -> DescribedStreamsGroup:
        """For StreamsGroupDescribe."""
        return DescribedStreamsGroup(
            group_id=self.group_id,
            group_state=self.state_name,
            group_epoch=self.epoch,
            assignment_epoch=self.assignment_epoch,
            topology=self._describe_topology(),
            members=[
                StreamsGroupDescribeMember(
                    member_id=member.member_id,
                    member_epoch=member.epoch,
                    instance_id=member.instance_id,
                    rack_id=member.rack_id,
                    client_id=member.client_id,
                    client_host="/" + member.client_host,
                    topology_epoch=member.topology_epoch,
                    process_id=member.process_id,
                    user_endpoint=member.endpoint,
                    client_tags=list(member.tags),
                    assignment=_describe_tasks(member.assigned),
                    target_assignment=_describe_tasks(self.target.get(member.member_id, NO_TASKS)),
                )
                for member in self.members.values()
            ],
            assignor_name=ASSIGNOR,
        )

    def _describe_topology(self) -> DescribedTopology | None:
        if self.topology is None:
            return None
        described = DescribedTopology(epoch=self.topology.epoch)
        if self.plan.parts:
            described.subtopologies = [
                DescribedSubtopology(
                    subtopology_id=each.subtopology_id,
                    source_topics=[
                        topic
                        for topic in self.plan.parts[each.subtopology_id].sources
                        if topic not in {own.name for own in each.repartition_source_topics}
                    ],
                    repartition_sink_topics=each.repartition_sink_topics,
                    state_changelog_topics=each.state_changelog_topics,
                    repartition_source_topics=each.repartition_source_topics,
                )
                for each in self.topology.subtopologies
            ]
        return described

    def endpoints(self) -> list[EndpointToPartitions]:
        """Where the state of each partition can be asked for."""
        return [
            EndpointToPartitions(
                user_endpoint=member.endpoint,
                active_partitions=self._partitions(member, Role.ACTIVE),
                standby_partitions=self._partitions(member, Role.STANDBY),
            )
            for member in self.members.values()
            if member.endpoint is not None
        ]

    def _partitions(self, member: StreamsMember, role: Role) -> list[EndpointTopicPartition]:
        found = []
        for tasks in as_task_ids(member.assigned, role):
            part = self.plan.parts.get(tasks.subtopology_id)
            for topic in part.sources if part else ():
                count = self._context.topics.partition_count(topic)
                partitions = [partition for partition in tasks.partitions if partition < count]
                found.append(EndpointTopicPartition(topic=topic, partitions=partitions))
        return found

    # Members

    def remove_member(self, member: StreamsMember) -> list[StoredRecord]:
        records = super().remove_member(member)
        if not self.members:
            self.shutdown_by = ""
            self._assign_from_ms = None
        return records

    def _take(self, member: StreamsMember, items: Iterable[Task]) -> None:
        for task in items:
            name = (task.subtopology_id, task.partition)
            self._holders[member.process_id, name] = member.member_id
            if task.role is Role.ACTIVE:
                self._owners[name] = member.member_id
        self._move(member)

    def _release(self, member: StreamsMember, items: Iterable[Task]) -> None:
        for task in items:
            name = (task.subtopology_id, task.partition)
            if self._holders.get((member.process_id, name)) == member.member_id:
                del self._holders[member.process_id, name]
            if task.role is Role.ACTIVE and self._owners.get(name) == member.member_id:
                del self._owners[name]
        self._move(member)

    def _move(self, member: StreamsMember) -> None:
        if member.endpoint is not None:
            self.endpoint_epoch += 1

    def move_member(self, member: StreamsMember, process_id: str) -> None:
        """The member is part of another process now."""
        tasks = (*member.assigned, *member.revoking)
        self._release(member, tasks)
        member.process_id = process_id
        self._take(member, tasks)

    def _is_free(self, item: Task, member: StreamsMember) -> bool:
        name = (item.subtopology_id, item.partition)
        holder = self._holders.get((member.process_id, name), member.member_id)
        owner = self._owners.get(name, member.member_id) if item.role is Role.ACTIVE else member.member_id
        return holder == owner == member.member_id

    def _item_of(self, topic: str, partition: int) -> Task | None:
        for name, part in self.plan.parts.items():
            if topic in part.sources:
                return Task(Role.ACTIVE, name, partition)
        return None

    # Topology

    def set_topology(self, topology: Topology) -> StoredRecord:
        """The application is this one now. Returns the record of it."""
        self.topology = topology
        self._seen_version = -1
        return self._topology_record(topology)

    def topics_have_changed(self) -> bool:
        """Look at the topics of the cluster again, if they have changed. Whether the tasks are others now."""
        version = self._context.topics_version
        filters = self._topic_filters()
        if self.topology is not None and (version, filters) != (self._seen_version, self._seen_filters):
            self.plan = plan(self.topology.subtopologies, self._context.topics, filters)
            self._seen_version, self._seen_filters = version, filters
            digest = hashlib.blake2b(repr(sorted(self.plan.parts.items())).encode(), digest_size=8)
            self._plan_hash = int.from_bytes(digest.digest(), "big", signed=True)
        return self._plan_hash != self._hash

    def _topic_filters(self) -> set[TopicFilter]:
        """The filters of all members, because any member can get any task. Only patterns need them."""
        if self.topology is None or not any(part.source_topic_regex for part in self.topology.subtopologies):
            return set()
        return {member.may_describe for member in self.members.values() if member.may_describe is not None}

    # Epochs and assignments

    def raise_epoch(self) -> list[StoredRecord]:
        self.epoch = max(self.epoch + 1, _FIRST_EPOCH)
        self._hash = self._plan_hash
        return [self._group_record()]

    def is_delayed(self, now_ms: int) -> bool:
        if self._assign_from_ms is None:
            self._assign_from_ms = now_ms + (0 if self.target else self._setting("initial.rebalance.delay.ms"))
        return now_ms < self._assign_from_ms

    def _compute_target(self) -> dict[str, Tasks]:
        work = [Work(name, part.tasks, part.is_stateful) for name, part in sorted(self.plan.parts.items())]
        workers = [
            Worker(member.member_id, member.process_id, self.target.get(member.member_id, NO_TASKS))
            for member in self.members.values()
        ]
        return assign_tasks(workers, work, self._setting("num.standby.replicas"))

    @property
    def _target_epoch(self) -> int:
        return max(self.assignment_epoch, _FIRST_EPOCH - 1)

    def start_timers(self, now_ms: int) -> None:
        super().start_timers(now_ms)
        # What the group reads must be known before its first heartbeat, so that its offsets are not deleted.
        self.topics_have_changed()

    # Storage

    def _own_records(self) -> list[StoredRecord]:
        return [self._group_record(), *([] if self.topology is None else [self._topology_record(self.topology)])]

    def _restore_own(self, value: StreamsGroupMetadataValue | StreamsGroupTopologyValue) -> None:
        if isinstance(value, StreamsGroupTopologyValue):
            self.topology = Topology(epoch=value.epoch, subtopologies=value.subtopologies)
        else:
            self.epoch = value.epoch
            self._hash = value.metadata_hash

    def _group_record(self) -> StoredRecord:
        validated = self.topology.epoch if self.topology is not None and self.plan.parts else -1
        value = StreamsGroupMetadataValue(
            epoch=self.epoch, metadata_hash=self._hash, validated_topology_epoch=validated
        )
        return StreamsGroupMetadataKey(group_id=self.group_id), value

    def _topology_record(self, topology: Topology) -> StoredRecord:
        value = StreamsGroupTopologyValue(epoch=topology.epoch, subtopologies=topology.subtopologies)
        return StreamsGroupTopologyKey(group_id=self.group_id), value

    def _target_value(self, target: Tasks) -> StreamsGroupTargetAssignmentMemberValue:
        return StreamsGroupTargetAssignmentMemberValue(
            active_tasks=as_task_ids(target, Role.ACTIVE), standby_tasks=as_task_ids(target, Role.STANDBY)
        )

    def _read_target(self, value: StreamsGroupTargetAssignmentMemberValue) -> Tasks:
        return read_tasks(value.active_tasks, value.standby_tasks)


def _describe_tasks(tasks: Iterable[Task]) -> DescribedTasks:
    every = Tasks(tasks)
    return DescribedTasks(active_tasks=as_task_ids(every, Role.ACTIVE), standby_tasks=as_task_ids(every, Role.STANDBY))
