"""A member of a streams group, mostly one thread of an application, and how it is stored."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from corral.kafka.groups.incremental_group import GroupMember
from corral.kafka.groups.ports import TopicFilter
from corral.kafka.groups.reconciling import MemberState, ReconcilingMember
from corral.kafka.groups.streams.stored import (
    OwnedTasks,
    StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataValue,
)
from corral.kafka.groups.streams.tasks import Role, Task, Tasks
from corral.kafka.protocol.messages.streams_groups import Endpoint, KeyValue, TaskIds

_FIRST_STATE: Final = 1
"""States are stored as numbers from 1 on, those of consumer groups from 0 on."""


@dataclass(slots=True)
class StreamsMember(ReconcilingMember[Task]):
    """What a member is part of, and its tasks."""

    process_id: str = ""
    """The same for all members that share a directory."""
    topology_epoch: int = 0
    endpoint: Endpoint | None = None
    """Where other processes may ask for the member's state."""
    tags: Sequence[KeyValue] = ()
    may_describe: TopicFilter | None = None
    """Limits what the patterns of the topology match. It is not stored: each heartbeat brings it."""

    def metadata_value(self) -> StreamsGroupMemberMetadataValue:
        return StreamsGroupMemberMetadataValue(
            instance_id=self.instance_id,
            rack_id=self.rack_id,
            client_id=self.client_id,
            client_host="/" + self.client_host,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            topology_epoch=self.topology_epoch,
            process_id=self.process_id,
            user_endpoint=self.endpoint,
            client_tags=list(self.tags),
        )

    def assignment_value(self) -> StreamsGroupCurrentMemberAssignmentValue:
        return StreamsGroupCurrentMemberAssignmentValue(
            member_epoch=self.epoch,
            previous_member_epoch=self.previous_epoch,
            state=self.state + _FIRST_STATE,
            active_tasks=_with_epochs(self.assigned, Role.ACTIVE),
            standby_tasks=_with_epochs(self.assigned, Role.STANDBY),
            active_tasks_pending_revocation=_with_epochs(self.revoking, Role.ACTIVE),
            standby_tasks_pending_revocation=_with_epochs(self.revoking, Role.STANDBY),
        )

    def restore_metadata(self, value: StreamsGroupMemberMetadataValue) -> None:
        GroupMember.restore_metadata(self, value)
        self.instance_id = value.instance_id
        self.rebalance_timeout_ms = value.rebalance_timeout_ms
        self.topology_epoch = value.topology_epoch
        self.process_id = value.process_id
        self.endpoint = value.user_endpoint
        self.tags = value.client_tags

    def restore_assignment(self, value: StreamsGroupCurrentMemberAssignmentValue) -> None:
        GroupMember.restore_assignment(self, value)
        self.state = MemberState(value.state - _FIRST_STATE)
        self.assigned = _restore(value.active_tasks, Role.ACTIVE) | _restore(value.standby_tasks, Role.STANDBY)
        self.revoking = _restore(value.active_tasks_pending_revocation, Role.ACTIVE) | _restore(
            value.standby_tasks_pending_revocation, Role.STANDBY
        )


class SubtopologyTasks(Protocol):
    """What the messages and records have in common that name tasks."""

    subtopology_id: str
    partitions: list[int]


def as_task_ids(tasks: Iterable[Task], role: Role) -> list[TaskIds]:
    """The tasks of one role as structures of a message."""
    return [TaskIds(subtopology_id=name, partitions=partitions) for name, partitions in _by_subtopology(tasks, role)]


def read_tasks(active: Iterable[SubtopologyTasks], standby: Iterable[SubtopologyTasks]) -> Tasks:
    """Tasks from structures of a message."""
    return frozenset(
        Task(role, each.subtopology_id, partition)
        for role, listed in ((Role.ACTIVE, active), (Role.STANDBY, standby))
        for each in listed
        for partition in each.partitions
    )


def _by_subtopology(tasks: Iterable[Task], role: Role) -> Iterable[tuple[str, list[int]]]:
    found: dict[str, list[int]] = {}
    for task in sorted(tasks):
        if task.role is role:
            found.setdefault(task.subtopology_id, []).append(task.partition)
    return found.items()


def _with_epochs(tasks: Mapping[Task, int], role: Role) -> list[OwnedTasks]:
    return [
        OwnedTasks(
            subtopology_id=name,
            partitions=partitions,
            assignment_epochs=[tasks[Task(role, name, partition)] for partition in partitions],
        )
        for name, partitions in _by_subtopology(tasks, role)
    ]


def _restore(stored: Iterable[OwnedTasks], role: Role) -> dict[Task, int]:
    return {
        Task(role, each.subtopology_id, partition): epoch
        for each in stored
        for partition, epoch in zip(each.partitions, each.assignment_epochs or (), strict=True)
    }
