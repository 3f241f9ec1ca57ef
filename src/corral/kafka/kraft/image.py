"""The state of a KRaft cluster: what its metadata records add up to. No I/O."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.kafka.kraft import records
from corral.kafka.protocol.primitives import ProtocolError

if TYPE_CHECKING:
    from corral.kafka.protocol.schema import Message

TOPIC_RESOURCE: Final = 2
_PARTITION_LISTS: Final = (
    "isr",
    "replicas",
    "removing_replicas",
    "adding_replicas",
    "eligible_leader_replicas",
    "last_known_elr",
)

QuotaEntity = frozenset[tuple[str, str | None]]
"""Pairs of entity type and name. None is the default of a type."""


@dataclass(slots=True)
class Topic:
    """A topic with its partitions by index."""

    name: str
    partitions: dict[int, records.PartitionRecord] = field(default_factory=dict)


@dataclass(slots=True)
class MetadataImage:
    """Everything that has taken effect. The records of a transaction that is still open have not."""

    topics: dict[bytes, Topic] = field(default_factory=dict)
    configs: dict[tuple[int, str], dict[str, str]] = field(default_factory=dict)
    """By resource type and resource name."""
    quotas: dict[QuotaEntity, dict[str, float]] = field(default_factory=dict)
    credentials: dict[tuple[str, int], records.UserScramCredentialRecord] = field(default_factory=dict)
    acls: dict[bytes, records.AccessControlEntryRecord] = field(default_factory=dict)
    tokens: dict[str, records.DelegationTokenRecord] = field(default_factory=dict)
    features: dict[str, int] = field(default_factory=dict)
    producer_ids: records.ProducerIdsRecord | None = None
    migration_state: int = 0
    voters: list[records.Voter] = field(default_factory=list)
    """Empty if the voters are static."""
    _transaction: list[Message] | None = None

    def apply(self, record: Message) -> None:
        """Apply the next record. Raises ProtocolError if it does not fit the state."""
        if isinstance(record, records.VotersRecord):
            # It belongs to the Raft layer, which knows nothing of metadata transactions.
            self.voters = record.voters
        elif isinstance(record, records.BeginTransactionRecord):
            if self._transaction is not None:
                raise ProtocolError("a metadata transaction begins inside another one")
            self._transaction = []
        elif isinstance(record, records.EndTransactionRecord | records.AbortTransactionRecord):
            if self._transaction is None:
                raise ProtocolError("a metadata transaction ends, but none has begun")
            pending, self._transaction = self._transaction, None
            if isinstance(record, records.EndTransactionRecord):
                for committed in pending:
                    self.apply(committed)
        elif self._transaction is not None:
            self._transaction.append(record)
        else:
            self._apply_to_topics(record)
            self._apply_to_security(record)
            self._apply_to_settings(record)

    def _apply_to_topics(self, record: Message) -> None:
        match record:
            case records.TopicRecord():
                self.topics[record.topic_id] = Topic(record.name)
            case records.RemoveTopicRecord():
                self.configs.pop((TOPIC_RESOURCE, self._topic(record.topic_id).name), None)
                del self.topics[record.topic_id]
            case records.PartitionRecord():
                self._topic(record.topic_id).partitions[record.partition_id] = record
            case records.PartitionChangeRecord():
                self._change_partition(record)
            case records.ClearElrRecord():
                for topic in self.topics.values():
                    if record.topic_name in ("", topic.name):
                        for partition in topic.partitions.values():
                            partition.eligible_leader_replicas = partition.last_known_elr = None

    def _topic(self, topic_id: bytes) -> Topic:
        if topic_id not in self.topics:
            raise ProtocolError(f"a record refers to the topic id {topic_id.hex()}, which does not exist")
        return self.topics[topic_id]

    def _change_partition(self, change: records.PartitionChangeRecord) -> None:
        topic = self._topic(change.topic_id)
        partition = topic.partitions.get(change.partition_id)
        if partition is None:
            raise ProtocolError(f"a record changes {topic.name}-{change.partition_id}, which does not exist")
        for name in _PARTITION_LISTS:
            if (brokers := getattr(change, name)) is not None:
                setattr(partition, name, brokers)
        if change.leader != records.LEADER_UNCHANGED:
            # Also if it names the same leader: that is how the controller raises the epoch.
            partition.leader = change.leader
            partition.leader_epoch += 1
        if change.leader_recovery_state != records.RECOVERY_UNCHANGED:
            partition.leader_recovery_state = change.leader_recovery_state

    def _apply_to_security(self, record: Message) -> None:
        match record:
            case records.UserScramCredentialRecord():
                self.credentials[record.name, record.mechanism] = record
            case records.RemoveUserScramCredentialRecord():
                self.credentials.pop((record.name, record.mechanism), None)
            case records.AccessControlEntryRecord():
                self.acls[record.id] = record
            case records.RemoveAccessControlEntryRecord():
                self.acls.pop(record.id, None)
            case records.DelegationTokenRecord():
                self.tokens[record.token_id] = record
            case records.RemoveDelegationTokenRecord():
                self.tokens.pop(record.token_id, None)

    def _apply_to_settings(self, record: Message) -> None:
        match record:
            case records.ConfigRecord():
                config = self.configs.setdefault((record.resource_type, record.resource_name), {})
                if record.value is None:
                    config.pop(record.name, None)
                else:
                    config[record.name] = record.value
            case records.ClientQuotaRecord():
                entity = frozenset((part.entity_type, part.entity_name) for part in record.entity)
                quotas = self.quotas.setdefault(entity, {})
                if record.remove:
                    quotas.pop(record.key, None)
                else:
                    quotas[record.key] = record.value
            case records.FeatureLevelRecord():
                self.features[record.name] = record.feature_level
            case records.ProducerIdsRecord():
                self.producer_ids = record
            case records.ZkMigrationStateRecord():
                self.migration_state = record.zk_migration_state
