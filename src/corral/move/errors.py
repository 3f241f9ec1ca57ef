"""Errors of a move. Those of brokers and connections are ClientError."""

from __future__ import annotations

from corral.kafka.protocol.partitions import TopicPartition


class MoveError(Exception):
    """The move cannot go on until a person changes something."""


class PartitionError(MoveError):
    """As MoveError, but only for one partition."""

    def __init__(self, partition: TopicPartition, reason: str) -> None:
        super().__init__(f"{partition}: {reason}")
        self.partition = partition
        self.reason = reason
