"""A member of a consumer group, and how it is stored."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from corral.kafka.groups.consumer.assignors import Assignment, TopicIdPartition
from corral.kafka.groups.incremental_group import GroupMember
from corral.kafka.groups.ports import TopicFilter, Topics
from corral.kafka.groups.reconciling import MemberState, ReconcilingMember
from corral.kafka.groups.stored import (
    ClassicMemberMetadata,
    ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupCurrentMemberAssignmentValueTopicPartitions,
    ConsumerGroupMemberMetadataValue,
)
from corral.kafka.groups.subscribed_topics import Subscription
from corral.kafka.protocol.messages.common import DescribedAssignment, DescribedTopicPartitions, TopicIdPartitions


@dataclass(slots=True)
class ConsumerMember(ReconcilingMember[TopicIdPartition]):
    """What a member subscribes to, and its partitions."""

    topics: frozenset[str] = frozenset()
    pattern: str = ""
    """Regular expression for further topics; empty if there is none."""
    assignor: str | None = None
    classic: ClassicMemberMetadata | None = None
    """Set for a member that uses the classic protocol."""
    may_describe: TopicFilter | None = None
    """Limits what the pattern matches. It is not stored: each heartbeat brings it."""

    @property
    def subscription(self) -> Subscription:
        """Names and pattern together."""
        return Subscription(self.topics, self.pattern, self.may_describe)

    def metadata_value(self) -> ConsumerGroupMemberMetadataValue:
        return ConsumerGroupMemberMetadataValue(
            instance_id=self.instance_id,
            rack_id=self.rack_id,
            client_id=self.client_id,
            client_host="/" + self.client_host,
            subscribed_topic_names=sorted(self.topics),
            subscribed_topic_regex=self.pattern or None,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            server_assignor=self.assignor,
            classic_member_metadata=self.classic,
        )

    def assignment_value(self) -> ConsumerGroupCurrentMemberAssignmentValue:
        return ConsumerGroupCurrentMemberAssignmentValue(
            member_epoch=self.epoch,
            previous_member_epoch=self.previous_epoch,
            state=self.state,
            assigned_partitions=_with_epochs(self.assigned),
            partitions_pending_revocation=_with_epochs(self.revoking),
        )

    def restore_metadata(self, value: ConsumerGroupMemberMetadataValue) -> None:
        GroupMember.restore_metadata(self, value)
        self.instance_id = value.instance_id
        self.topics = frozenset(value.subscribed_topic_names)
        self.pattern = value.subscribed_topic_regex or ""
        self.rebalance_timeout_ms = value.rebalance_timeout_ms
        self.assignor = value.server_assignor
        self.classic = value.classic_member_metadata

    def restore_assignment(self, value: ConsumerGroupCurrentMemberAssignmentValue) -> None:
        GroupMember.restore_assignment(self, value)
        self.state = MemberState(value.state)
        self.assigned = _restore(value.assigned_partitions, value.member_epoch)
        self.revoking = _restore(value.partitions_pending_revocation, value.member_epoch)


def by_topic(partitions: Iterable[TopicIdPartition]) -> dict[bytes, list[int]]:
    """The numbers of the partitions of each topic, in order."""
    topics: dict[bytes, list[int]] = {}
    for topic_id, partition in sorted(partitions):
        topics.setdefault(topic_id, []).append(partition)
    return topics


def as_topic_partitions(partitions: Iterable[TopicIdPartition]) -> list[TopicIdPartitions]:
    """Partitions as structures of a message."""
    return [TopicIdPartitions(topic_id=topic, partitions=numbers) for topic, numbers in by_topic(partitions).items()]


def describe_assignment(partitions: Iterable[TopicIdPartition], topics: Topics) -> DescribedAssignment:
    """Partitions with the names of their topics. Those of deleted topics are left out."""
    return DescribedAssignment(
        topic_partitions=[
            DescribedTopicPartitions(topic_id=topic_id, topic_name=name, partitions=numbers)
            for topic_id, numbers in by_topic(partitions).items()
            if (name := topics.topic_name(topic_id))
        ]
    )


def read_topic_partitions(topics: Iterable[TopicIdPartitions]) -> Assignment:
    """Partitions from structures of a message."""
    return frozenset((topic.topic_id, partition) for topic in topics for partition in topic.partitions)


def _with_epochs(
    partitions: Mapping[TopicIdPartition, int],
) -> list[ConsumerGroupCurrentMemberAssignmentValueTopicPartitions]:
    return [
        ConsumerGroupCurrentMemberAssignmentValueTopicPartitions(
            topic_id=topic_id,
            partitions=numbers,
            assignment_epochs=[partitions[(topic_id, number)] for number in numbers],
        )
        for topic_id, numbers in by_topic(partitions).items()
    ]


def _restore(
    topics: list[ConsumerGroupCurrentMemberAssignmentValueTopicPartitions], epoch: int
) -> dict[TopicIdPartition, int]:
    """Brokers before 4.2 store no epochs of partitions: then the member's own epoch is the best guess."""
    return {
        (topic.topic_id, partition): topic.assignment_epochs[index] if topic.assignment_epochs else epoch
        for topic in topics
        for index, partition in enumerate(topic.partitions)
    }
