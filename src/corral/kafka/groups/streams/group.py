"""Streams groups (KIP-1071): the instances of a Kafka Streams application share its tasks.

The first member tells the coordinator what the application does. From that the coordinator works out which topics it
needs and how many tasks it has, see ``streams_topology.py``.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence

from corral.kafka.groups.group import GroupContext, deletion
from corral.kafka.groups.offsets.committed import CommittedOffsets
from corral.kafka.groups.ports import TopicFilter
from corral.kafka.groups.reconciling_group import ReconcilingGroup
from corral.kafka.groups.records import StoredRecord
from corral.kafka.groups.streams.member import StreamsMember, as_task_ids, read_tasks
from corral.kafka.groups.streams.stored import (
    StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataKey,
    StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey,
    StreamsGroupTopologyValue,
)
from corral.kafka.groups.streams.tasks import NO_TASKS, Role, Task, TaskId, Tasks, Work, Worker, assign_tasks
from corral.kafka.groups.streams.topology import Plan, plan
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
    SETTINGS = "streams."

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

    @property
    def protocol_type(self) -> str:
        return "streams"

    def is_subscribed_to(self, topic: str) -> bool:
        return any(topic in part.sources for part in self.plan.parts.values())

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
        """Forget a member. Returns the records that delete it, without those of the new epoch."""
        super().remove_member(member)
        if not self.members:
            self.shutdown_by = ""
            self._assign_from_ms = None
        return deletion(self._member_keys(member.member_id))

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

    def raise_epoch(self) -> StoredRecord:
        """Members, topology or topics have changed. Returns the record of the group."""
        self.epoch = max(self.epoch + 1, _FIRST_EPOCH)
        self._hash = self._plan_hash
        return self._group_record()

    def is_delayed(self, now_ms: int) -> bool:
        """Whether the tasks are not assigned yet, because other members may still join."""
        if self._assign_from_ms is None:
            self._assign_from_ms = now_ms + (0 if self.target else self._setting("initial.rebalance.delay.ms"))
        return now_ms < self._assign_from_ms

    def assign(self, now_ms: int) -> list[StoredRecord]:
        """Compute the target assignment if it is out of date, but not too often: many members may join at once."""
        if self.epoch <= self.assignment_epoch or self.is_delayed(now_ms):
            return []
        interval_ms = self._setting("assignment.interval.ms")
        if self.target and self._assigned_at_ms is not None and now_ms < self._assigned_at_ms + interval_ms:
            return []
        work = [Work(name, part.tasks, part.is_stateful) for name, part in sorted(self.plan.parts.items())]
        workers = [
            Worker(member.member_id, member.process_id, self.target.get(member.member_id, NO_TASKS))
            for member in self.members.values()
        ]
        target = assign_tasks(workers, work, self._setting("num.standby.replicas"))
        changed = [member_id for member_id, tasks in target.items() if self.target.get(member_id) != tasks]
        self.target = target
        self.assignment_epoch = self.epoch
        self._assigned_at_ms = now_ms
        self._assignment_timestamp = self._context.wall_ms()
        return [*(self._target_record(member_id) for member_id in changed), self._target_epoch_record()]

    @property
    def _target_epoch(self) -> int:
        return max(self.assignment_epoch, _FIRST_EPOCH - 1)

    def start_timers(self, now_ms: int) -> None:
        super().start_timers(now_ms)
        # What the group reads must be known before its first heartbeat, so that its offsets are not deleted.
        self.topics_have_changed()

    # Storage

    def all_records(self) -> list[StoredRecord]:
        """The whole group, without its offsets."""
        records = [member.metadata_record(self.group_id) for member in self.members.values()]
        records.append(self._group_record())
        if self.topology is not None:
            records.append(self._topology_record(self.topology))
        records += [self._target_record(member_id) for member_id in self.target]
        records.append(self._target_epoch_record())
        records += [member.assignment_record(self.group_id) for member in self.members.values()]
        return records

    def _group_record(self) -> StoredRecord:
        validated = self.topology.epoch if self.topology is not None and self.plan.parts else -1
        value = StreamsGroupMetadataValue(
            epoch=self.epoch, metadata_hash=self._hash, validated_topology_epoch=validated
        )
        return StreamsGroupMetadataKey(group_id=self.group_id), value

    def _topology_record(self, topology: Topology) -> StoredRecord:
        value = StreamsGroupTopologyValue(epoch=topology.epoch, subtopologies=topology.subtopologies)
        return StreamsGroupTopologyKey(group_id=self.group_id), value

    def _target_epoch_record(self) -> StoredRecord:
        value = StreamsGroupTargetAssignmentMetadataValue(
            assignment_epoch=self.assignment_epoch, assignment_timestamp=self._assignment_timestamp
        )
        return StreamsGroupTargetAssignmentMetadataKey(group_id=self.group_id), value

    def _target_record(self, member_id: str) -> StoredRecord:
        tasks = self.target[member_id]
        value = StreamsGroupTargetAssignmentMemberValue(
            active_tasks=as_task_ids(tasks, Role.ACTIVE), standby_tasks=as_task_ids(tasks, Role.STANDBY)
        )
        return StreamsGroupTargetAssignmentMemberKey(group_id=self.group_id, member_id=member_id), value

    def _member_keys(
        self, member_id: str
    ) -> Sequence[
        StreamsGroupCurrentMemberAssignmentKey | StreamsGroupTargetAssignmentMemberKey | StreamsGroupMemberMetadataKey
    ]:
        return (
            StreamsGroupCurrentMemberAssignmentKey(group_id=self.group_id, member_id=member_id),
            StreamsGroupTargetAssignmentMemberKey(group_id=self.group_id, member_id=member_id),
            StreamsGroupMemberMetadataKey(group_id=self.group_id, member_id=member_id),
        )

    def deletions(self) -> list[StoredRecord]:
        keys = [key for member_id in self.members for key in self._member_keys(member_id)]
        return deletion(
            [
                *keys,
                StreamsGroupTargetAssignmentMetadataKey(group_id=self.group_id),
                StreamsGroupTopologyKey(group_id=self.group_id),
                StreamsGroupMetadataKey(group_id=self.group_id),
            ]
        )

    def restore(self, records: Iterable[StoredRecord]) -> None:
        """Take over what was stored."""
        members: dict[str, StreamsMember] = {}
        for key, value in records:
            if isinstance(value, StreamsGroupMetadataValue):
                self.epoch = value.epoch
                self._hash = value.metadata_hash
            elif isinstance(value, StreamsGroupTopologyValue):
                self.topology = Topology(epoch=value.epoch, subtopologies=value.subtopologies)
            elif isinstance(value, StreamsGroupTargetAssignmentMetadataValue):
                self.assignment_epoch = value.assignment_epoch
                self._assignment_timestamp = value.assignment_timestamp
            elif isinstance(key, StreamsGroupMemberMetadataKey) and isinstance(value, StreamsGroupMemberMetadataValue):
                members.setdefault(key.member_id, StreamsMember(key.member_id)).restore_metadata(value)
            elif isinstance(key, StreamsGroupCurrentMemberAssignmentKey) and isinstance(
                value, StreamsGroupCurrentMemberAssignmentValue
            ):
                members.setdefault(key.member_id, StreamsMember(key.member_id)).restore_assignment(value)
            elif isinstance(key, StreamsGroupTargetAssignmentMemberKey) and isinstance(
                value, StreamsGroupTargetAssignmentMemberValue
            ):
                self.target[key.member_id] = read_tasks(value.active_tasks, value.standby_tasks)
        for member in members.values():
            self.put_member(member)


def _describe_tasks(tasks: Iterable[Task]) -> DescribedTasks:
    every = Tasks(tasks)
    return DescribedTasks(active_tasks=as_task_ids(every, Role.ACTIVE), standby_tasks=as_task_ids(every, Role.STANDBY))
