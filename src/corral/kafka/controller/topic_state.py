"""What the controller knows of a topic and its partitions."""

from __future__ import annotations

from corral.kafka.controller.recovery import Replica, assess
from corral.kafka.metadata.znodes import PartitionAssignment, PartitionState, TopicAssignment
from corral.kafka.protocol.messages.brokers import LogReport


class Partition:
    """A partition: where its replicas are, and what its state znode contains."""

    __slots__ = ("assignment", "is_new", "is_unreadable", "reports", "state", "version")

    def __init__(self, assignment: PartitionAssignment) -> None:
        self.assignment = assignment
        self.state: PartitionState | None = None
        self.version: int | None = None
        """Version of the state znode, which Kafka calls the partition epoch. None if the znode does not exist."""
        self.is_new = False
        """Whether no broker has heard of it yet."""
        self.is_unreadable = False
        """Whether the state znode contains something else, so that nothing can be decided."""
        self.reports: dict[int, LogReport] | None = None
        """While it has no leader: how running brokers have described their logs in this leader epoch."""

    def reported(self) -> list[Replica]:
        """The replicas of ``reports``, each with its integrity."""
        if not self.reports or self.state is None:
            return []
        return assess(self.assignment.replicas, self.reports, self.state.candidates)


class Topic:
    """A topic with its partitions."""

    __slots__ = ("is_deleting", "known_bytes", "name", "partitions", "topic_id", "undeleted", "unwritten", "version")

    def __init__(self, name: str, topic_id: bytes, version: int) -> None:
        self.name = name
        self.topic_id = topic_id
        self.version = version
        self.partitions: dict[int, Partition] = {}
        self.unwritten = False
        """Whether the assignment differs from what the topic's znode contains."""
        self.is_deleting = False
        self.undeleted: set[tuple[int, int]] | None = None
        """Partition and broker of each replica that has still to be deleted; None before deletion begins."""
        self.known_bytes = 0
        """The result of :meth:`znode_bytes`; 0 if it has to be computed."""

    def znode_bytes(self) -> int:
        """About the size of the topic's znode."""
        if not self.known_bytes:
            self.known_bytes = len(self.assignment().encode())
        return self.known_bytes

    def assignment(self) -> TopicAssignment:
        partitions = {index: each.assignment for index, each in self.partitions.items()}
        return TopicAssignment(self.topic_id, partitions)
