"""The topics in which coordinators keep their state. They are created when a client first needs them."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from corral.system.settings.declarations import setting
from corral.system.settings.values import POSITIVE

OFFSETS: Final = "__consumer_offsets"
TRANSACTIONS: Final = "__transaction_state"
SHARE_GROUPS: Final = "__share_group_state"
INTERNAL_TOPICS: Final = frozenset({OFFSETS, TRANSACTIONS, SHARE_GROUPS})
"""Clients may read these topics, but not write to them."""
MIN_ISR: Final = "min.insync.replicas"

_REPLICATION_KEYS: Final = {
    OFFSETS: ("offsets.topic.replication.factor",),
    TRANSACTIONS: ("transaction.state.log.replication.factor",),
    SHARE_GROUPS: ("share.coordinator.state.topic.replication.factor", "offsets.topic.replication.factor"),
}
MIN_ISR_KEYS: Final = {
    OFFSETS: MIN_ISR,
    TRANSACTIONS: "transaction.state.log.min.isr",
    SHARE_GROUPS: "share.coordinator.state.topic.min.isr",
}


@dataclass(frozen=True, kw_only=True)
class InternalTopicSettings:
    """The settings of a broker for these topics; each is named after its key in ``server.properties``."""

    offsets_topic_num_partitions: int = setting("offsets.topic.num.partitions", POSITIVE, 50)
    offsets_topic_replication_factor: int = setting("offsets.topic.replication.factor", POSITIVE, 3)
    offsets_topic_segment_bytes: int = setting("offsets.topic.segment.bytes", POSITIVE, 104_857_600)
    transaction_state_log_num_partitions: int = setting("transaction.state.log.num.partitions", POSITIVE, 50)
    transaction_state_log_replication_factor: int = setting("transaction.state.log.replication.factor", POSITIVE, 3)
    transaction_state_log_min_isr: int = setting("transaction.state.log.min.isr", POSITIVE, 2)
    transaction_state_log_segment_bytes: int = setting("transaction.state.log.segment.bytes", POSITIVE, 104_857_600)
    share_coordinator_state_topic_num_partitions: int = setting(
        "share.coordinator.state.topic.num.partitions", POSITIVE, 50
    )
    share_coordinator_state_topic_replication_factor: int = setting(
        "share.coordinator.state.topic.replication.factor", POSITIVE, 3
    )
    share_coordinator_state_topic_min_isr: int = setting("share.coordinator.state.topic.min.isr", POSITIVE, 2)
    share_coordinator_state_topic_segment_bytes: int = setting(
        "share.coordinator.state.topic.segment.bytes", POSITIVE, 104_857_600
    )


def fill_in_share_state(settings: InternalTopicSettings, given: Container[str]) -> InternalTopicSettings:
    """Replicate the state of share groups like committed offsets, unless its own key is among those ``given``.

    The files of Kafka 3.9 do not name that key. Those for a single broker would leave share groups without a
    coordinator, because the default is three replicas.
    """
    if "share.coordinator.state.topic.replication.factor" in given:
        return settings
    replicas = settings.offsets_topic_replication_factor
    return replace(
        settings,
        share_coordinator_state_topic_replication_factor=replicas,
        share_coordinator_state_topic_min_isr=min(settings.share_coordinator_state_topic_min_isr, replicas),
    )


class InternalTopic(NamedTuple):
    """How an internal topic is created."""

    partitions: int
    replicas: int
    config: Mapping[str, str]


def fewest_replicas(name: str, settings: InternalTopicSettings, given: Container[str], default_min_isr: int) -> int:
    """With how few replicas an internal topic may begin. The settings whose keys are ``given`` hold from the start."""
    topic = internal_topic(name, settings)
    assert topic is not None
    if any(key in given for key in _REPLICATION_KEYS[name]):
        return topic.replicas
    if MIN_ISR not in topic.config:
        return min(default_min_isr, topic.replicas)
    return min(int(topic.config[MIN_ISR]), topic.replicas) if MIN_ISR_KEYS[name] in given else 1


def internal_topic(name: str, settings: InternalTopicSettings) -> InternalTopic | None:
    """How a topic is created; None if it is an ordinary one."""
    if name == OFFSETS:
        return InternalTopic(
            settings.offsets_topic_num_partitions,
            settings.offsets_topic_replication_factor,
            {
                "cleanup.policy": "compact",
                "segment.bytes": str(settings.offsets_topic_segment_bytes),
                "compression.type": "producer",
            },
        )
    if name == TRANSACTIONS:
        return InternalTopic(
            settings.transaction_state_log_num_partitions,
            settings.transaction_state_log_replication_factor,
            {
                "unclean.leader.election.enable": "false",
                "compression.type": "uncompressed",
                "cleanup.policy": "compact",
                "min.insync.replicas": str(settings.transaction_state_log_min_isr),
                "segment.bytes": str(settings.transaction_state_log_segment_bytes),
            },
        )
    if name == SHARE_GROUPS:
        return InternalTopic(
            settings.share_coordinator_state_topic_num_partitions,
            settings.share_coordinator_state_topic_replication_factor,
            {
                "unclean.leader.election.enable": "false",
                "compression.type": "producer",
                "cleanup.policy": "delete",
                "retention.ms": "-1",
                "min.insync.replicas": str(settings.share_coordinator_state_topic_min_isr),
                "segment.bytes": str(settings.share_coordinator_state_topic_segment_bytes),
            },
        )
    return None
