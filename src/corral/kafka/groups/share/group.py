"""Share groups (KIP-932): their members read the same partitions together. This file has members and assignments.

A member takes its whole target assignment at once: no other member has to give anything up. Which member gets which
record is decided by the leader of each partition, see ``share_partition.py``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from corral.kafka.groups.consumer.assignors import NOTHING, Assignment, Subscriber, assign_shared
from corral.kafka.groups.consumer.member import as_topic_partitions, describe_assignment, read_topic_partitions
from corral.kafka.groups.group import GroupContext, IncrementalGroup, deletion, unattended
from corral.kafka.groups.offsets.committed import CommittedOffsets
from corral.kafka.groups.ports import Caller
from corral.kafka.groups.records import StoredRecord
from corral.kafka.groups.share.state import ShareKey
from corral.kafka.groups.stored import (
    ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey,
    ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
)
from corral.kafka.groups.subscribed_topics import SubscribedTopics, Subscription
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.common import (
    DescribedTopicPartitions,
    HeartbeatAssignment,
)
from corral.kafka.protocol.messages.share_groups import (
    DescribedShareGroup,
    ShareGroupDescribeMember,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
)

ASSIGNOR = "simple"
JOIN = 0
LEAVE = -1


def check_heartbeat(message: ShareGroupHeartbeatRequest) -> None:
    """Refuse a request that contradicts itself. Raises RequestError."""
    problem = ""
    if not message.group_id:
        problem = "the group id is empty"
    elif not message.member_id:
        problem = "the member id is empty"
    elif message.rack_id == "":
        problem = "the rack id is empty"
    elif message.member_epoch < LEAVE:
        problem = f"{message.member_epoch} is not a valid member epoch"
    elif message.member_epoch == JOIN and not message.subscribed_topic_names:
        problem = "a member that joins must subscribe to topics"
    if problem:
        raise RequestError(ErrorCode.INVALID_REQUEST, problem)


@dataclass(slots=True)
class ShareMember:
    """What a member said about itself, and its partitions."""

    member_id: str
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    topics: frozenset[str] = frozenset()
    epoch: int = 0
    previous_epoch: int = -1
    assigned: Assignment = NOTHING


class ShareGroup(IncrementalGroup):
    """The members of a share group and their assignment."""

    TYPE = "share"

    def __init__(self, group_id: str, context: GroupContext, offsets: CommittedOffsets) -> None:
        super().__init__(group_id, context, offsets)
        self.epoch = 0
        self.assignment_epoch = 0
        self.members: dict[str, ShareMember] = {}
        self.target: dict[str, Assignment] = {}
        self.read_topics: dict[bytes, tuple[str, int]] = {}
        """The topics that the group has ever read, by id: name and number of partitions. Their records have states."""
        self._topics = SubscribedTopics(context.topics)

    @property
    def state_name(self) -> str:
        return "Stable" if self.members else "Empty"

    @property
    def protocol_type(self) -> str:
        return "share"

    @property
    def member_count(self) -> int:
        return len(self.members)

    def is_subscribed_to(self, topic: str) -> bool:
        return topic in self._topics

    def check_commit(
        self, member_id: str, instance_id: str | None, epoch: int, now_ms: int, *, version: int, is_transactional: bool
    ) -> ErrorCode:
        # A share group has no committed offsets: its records are acknowledged one by one.
        return ErrorCode.GROUP_ID_NOT_FOUND

    def describe(self) -> DescribedShareGroup:
        """For ShareGroupDescribe."""
        return DescribedShareGroup(
            group_id=self.group_id,
            group_state=self.state_name,
            group_epoch=self.epoch,
            assignment_epoch=self.assignment_epoch,
            assignor_name=ASSIGNOR,
            members=[
                ShareGroupDescribeMember(
                    member_id=member.member_id,
                    rack_id=member.rack_id,
                    member_epoch=member.epoch,
                    client_id=member.client_id,
                    client_host="/" + member.client_host,
                    subscribed_topic_names=sorted(member.topics),
                    assignment=describe_assignment(member.assigned, self._context.topics),
                )
                for member in self.members.values()
            ],
        )

    # Heartbeats

    def heartbeat(
        self,
        message: ShareGroupHeartbeatRequest,
        caller: Caller,
        reply: Callable[[ShareGroupHeartbeatResponse], None],
        now_ms: int,
    ) -> None:
        """A member joins, or stays. Raises RequestError."""
        member = self.members.get(message.member_id)
        is_new = member is None
        if member is None:
            if message.member_epoch != JOIN:
                raise RequestError(ErrorCode.UNKNOWN_MEMBER_ID, "the group has no such member")
            if len(self.members) >= self._context.config.group_share_max_size:
                raise RequestError(ErrorCode.GROUP_MAX_SIZE_REACHED, "the group is full")
            member = ShareMember(message.member_id)
            self._put(member)
        elif message.member_epoch not in (JOIN, member.epoch, member.previous_epoch):
            text = f"the member has epoch {member.epoch}, not {message.member_epoch}: it must join again"
            raise RequestError(ErrorCode.FENCED_MEMBER_EPOCH, text)
        records: list[StoredRecord] = []
        if self._update(member, message, caller) or is_new:
            records.append(self._member_record(member))
        if self._topics.have_changed(self._context.topics_version) or records:
            records += self._assign(now_ms)
        had = member.assigned
        target = self.target.get(member.member_id, NOTHING)
        if (member.epoch, had) != (self.assignment_epoch, target):
            member.previous_epoch, member.epoch = member.epoch, self.assignment_epoch
            member.assigned = target
            records.append(self._assignment_record(member))
        self._keep_alive(member, now_ms)
        response = ShareGroupHeartbeatResponse(
            member_id=member.member_id,
            member_epoch=member.epoch,
            heartbeat_interval_ms=self._context.settings.number(self.group_id, "share.heartbeat.interval.ms"),
        )
        if message.member_epoch == JOIN or message.subscribed_topic_names is not None or target != had:
            response.assignment = HeartbeatAssignment(topic_partitions=as_topic_partitions(target))

        member_id = member.member_id

        def stored(error: ErrorCode) -> None:
            if not error and self.members.get(member_id) is not member:
                error = ErrorCode.UNKNOWN_MEMBER_ID  # its session has expired meanwhile
            if error:
                reply(ShareGroupHeartbeatResponse(error_code=error))
            else:
                reply(response)

        self.save(records, stored)

    def leave(
        self,
        message: ShareGroupHeartbeatRequest,
        reply: Callable[[ShareGroupHeartbeatResponse], None],
        now_ms: int,
    ) -> None:
        """A member leaves. Raises RequestError."""
        member = self.members.get(message.member_id)
        if member is None:
            raise RequestError(ErrorCode.UNKNOWN_MEMBER_ID, "the group has no such member")
        response = ShareGroupHeartbeatResponse(member_id=message.member_id, member_epoch=LEAVE)
        self.save(self._remove(member, now_ms), lambda _: reply(response))

    def _update(self, member: ShareMember, message: ShareGroupHeartbeatRequest, caller: Caller) -> bool:
        """Take over what a heartbeat says about a member. Whether its subscription has changed."""
        if message.rack_id is not None:
            member.rack_id = message.rack_id
        if message.member_epoch == JOIN:
            member.client_id = caller.client_id
            member.client_host = caller.client_host
        if message.subscribed_topic_names is None:
            return False
        topics = frozenset(message.subscribed_topic_names)
        if topics == member.topics:
            return False
        self._topics.add(Subscription(topics))
        self._topics.remove(Subscription(member.topics))
        member.topics = topics
        return True

    def _put(self, member: ShareMember) -> None:
        self.members[member.member_id] = member
        self._topics.add(Subscription(member.topics))

    def _remove(self, member: ShareMember, now_ms: int) -> list[StoredRecord]:
        """Forget a member. Returns the records to write."""
        del self.members[member.member_id]
        self.target.pop(member.member_id, None)
        self._topics.remove(Subscription(member.topics))
        self._context.timers.cancel((self.group_id, member.member_id))
        return deletion(self._member_keys(member.member_id)) + self._assign(now_ms)

    def _assign(self, now_ms: int) -> list[StoredRecord]:
        """A new epoch, and the target assignment for it."""
        self.epoch += 1
        self._topics.remember()
        subscribers = [
            Subscriber(
                member.member_id,
                None,
                self._topics.ids(Subscription(member.topics)),
                self.target.get(member.member_id, NOTHING),
            )
            for member in self.members.values()
        ]
        target = assign_shared(subscribers, self._topics.partition_counts())
        changed = [member_id for member_id, assignment in target.items() if self.target.get(member_id) != assignment]
        self.target = target
        self.assignment_epoch = self.epoch
        return [
            self._group_record(),
            *(self._target_record(member_id) for member_id in changed),
            self._target_epoch_record(),
            *self._note_topics(),
        ]

    def _note_topics(self) -> list[StoredRecord]:
        """Remember the topics that members read now. Returns the record to write, if there are new ones."""
        topics = self._context.topics
        subscribed = {
            topic_id: (topics.topic_name(topic_id) or "", count)
            for topic_id, count in self._topics.partition_counts().items()
        }
        return self._add_topics(subscribed)

    def _add_topics(self, added: dict[bytes, tuple[str, int]]) -> list[StoredRecord]:
        if added.items() <= self.read_topics.items():
            return []
        self.read_topics |= added
        return [self._read_topics_record()]

    def add_topic(self, name: str, done: Callable[[ErrorCode], None]) -> None:
        """An administrator has set offsets of a topic."""
        topics = self._context.topics
        added = self._add_topics({topics.topic_id(name): (name, topics.partition_count(name))})
        self.save([self._group_record(), *added], done)

    def states(self) -> list[ShareKey]:
        """All partitions that may have a state of this group."""
        return [
            ShareKey(self.group_id, topic_id, index)
            for topic_id, (_, count) in self.read_topics.items()
            for index in range(count)
        ]

    def forget_topic(self, topic_id: bytes, done: Callable[[ErrorCode], None]) -> None:
        """An administrator has deleted the offsets of a topic."""
        if self.read_topics.pop(topic_id, None) is None:
            done(ErrorCode.NONE)
        else:
            self.save([self._read_topics_record()], done)

    # Time

    def _keep_alive(self, member: ShareMember, now_ms: int) -> None:
        def expire(now_ms: int) -> None:
            if self.members.get(member.member_id) is member:
                self.save(self._remove(member, now_ms), unattended)

        deadline_ms = now_ms + self._context.settings.number(self.group_id, "share.session.timeout.ms")
        self._context.timers.start((self.group_id, member.member_id), deadline_ms, expire)

    def start_timers(self, now_ms: int) -> None:
        for member in self.members.values():
            self._keep_alive(member, now_ms)

    def stop(self, error: ErrorCode) -> None:
        for member_id in self.members:
            self._context.timers.cancel((self.group_id, member_id))

    # Storage

    def all_records(self) -> list[StoredRecord]:
        return [
            *(self._member_record(member) for member in self.members.values()),
            self._group_record(),
            *(self._target_record(member_id) for member_id in self.target),
            self._target_epoch_record(),
            *(self._assignment_record(member) for member in self.members.values()),
            self._read_topics_record(),
        ]

    def _read_topics_record(self) -> StoredRecord:
        value = ShareGroupStatePartitionMetadataValue(
            initialized_topics=[
                DescribedTopicPartitions(topic_id=topic_id, topic_name=name, partitions=list(range(count)))
                for topic_id, (name, count) in self.read_topics.items()
            ]
        )
        return ShareGroupStatePartitionMetadataKey(group_id=self.group_id), value

    def _group_record(self) -> StoredRecord:
        value = ShareGroupMetadataValue(epoch=self.epoch, metadata_hash=self._topics.hash)
        return ShareGroupMetadataKey(group_id=self.group_id), value

    def _member_record(self, member: ShareMember) -> StoredRecord:
        return ShareGroupMemberMetadataKey(
            group_id=self.group_id, member_id=member.member_id
        ), ShareGroupMemberMetadataValue(
            rack_id=member.rack_id,
            client_id=member.client_id,
            client_host="/" + member.client_host,
            subscribed_topic_names=sorted(member.topics),
        )

    def _target_epoch_record(self) -> StoredRecord:
        key = ShareGroupTargetAssignmentMetadataKey(group_id=self.group_id)
        return key, ShareGroupTargetAssignmentMetadataValue(
            assignment_epoch=self.assignment_epoch, assignment_timestamp=self._context.wall_ms()
        )

    def _target_record(self, member_id: str) -> StoredRecord:
        topics = as_topic_partitions(self.target[member_id])
        key = ShareGroupTargetAssignmentMemberKey(group_id=self.group_id, member_id=member_id)
        return key, ShareGroupTargetAssignmentMemberValue(topic_partitions=topics)

    def _assignment_record(self, member: ShareMember) -> StoredRecord:
        key = ShareGroupCurrentMemberAssignmentKey(group_id=self.group_id, member_id=member.member_id)
        return key, ShareGroupCurrentMemberAssignmentValue(
            member_epoch=member.epoch,
            previous_member_epoch=member.previous_epoch,
            assigned_partitions=as_topic_partitions(member.assigned),
        )

    def _member_keys(
        self, member_id: str
    ) -> tuple[ShareGroupCurrentMemberAssignmentKey, ShareGroupTargetAssignmentMemberKey, ShareGroupMemberMetadataKey]:
        return (
            ShareGroupCurrentMemberAssignmentKey(group_id=self.group_id, member_id=member_id),
            ShareGroupTargetAssignmentMemberKey(group_id=self.group_id, member_id=member_id),
            ShareGroupMemberMetadataKey(group_id=self.group_id, member_id=member_id),
        )

    @property
    def is_unused(self) -> bool:
        """A share group stays until it is deleted, because it has no committed offsets that could expire."""
        return False

    def deletions(self) -> list[StoredRecord]:
        return deletion(
            [
                *(key for member_id in self.members for key in self._member_keys(member_id)),
                ShareGroupTargetAssignmentMetadataKey(group_id=self.group_id),
                ShareGroupStatePartitionMetadataKey(group_id=self.group_id),
                ShareGroupMetadataKey(group_id=self.group_id),
            ]
        )

    def restore(self, records: Iterable[StoredRecord]) -> None:
        """Take over what was stored."""
        members: dict[str, ShareMember] = {}
        for key, value in records:
            if isinstance(value, ShareGroupMetadataValue):
                self.epoch = value.epoch
                self._topics.hash = value.metadata_hash
            elif isinstance(value, ShareGroupTargetAssignmentMetadataValue):
                self.assignment_epoch = value.assignment_epoch
            elif isinstance(value, ShareGroupStatePartitionMetadataValue):
                for topic in value.initialized_topics:
                    self.read_topics[topic.topic_id] = topic.topic_name, len(topic.partitions)
            elif isinstance(key, ShareGroupMemberMetadataKey) and isinstance(value, ShareGroupMemberMetadataValue):
                member = members.setdefault(key.member_id, ShareMember(key.member_id))
                member.rack_id = value.rack_id
                member.client_id = value.client_id
                member.client_host = value.client_host.removeprefix("/")
                member.topics = frozenset(value.subscribed_topic_names)
            elif isinstance(key, ShareGroupCurrentMemberAssignmentKey) and isinstance(
                value, ShareGroupCurrentMemberAssignmentValue
            ):
                member = members.setdefault(key.member_id, ShareMember(key.member_id))
                member.epoch = value.member_epoch
                member.previous_epoch = value.previous_member_epoch
                member.assigned = read_topic_partitions(value.assigned_partitions)
            elif isinstance(key, ShareGroupTargetAssignmentMemberKey) and isinstance(
                value, ShareGroupTargetAssignmentMemberValue
            ):
                self.target[key.member_id] = read_topic_partitions(value.topic_partitions)
        for member in members.values():
            self._put(member)
