"""Settings of the group coordinator, with Kafka's defaults. Each field is a broker key in snake_case."""

from __future__ import annotations

from dataclasses import dataclass

from corral.system.settings.declarations import setting
from corral.system.settings.values import (
    NOT_NEGATIVE,
    POSITIVE,
    POSITIVE_LONG,
    Items,
    Switch,
    Text,
    Whole,
)


class _Prefix(Text):
    """A text that may be empty."""

    def admit(self, value: str | None) -> str | None:
        return value


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupConfig:
    """Broker keys that the coordinators read. Times are in milliseconds unless the name says otherwise."""

    group_min_session_timeout_ms: int = setting("group.min.session.timeout.ms", NOT_NEGATIVE, 6000)
    group_max_session_timeout_ms: int = setting("group.max.session.timeout.ms", NOT_NEGATIVE, 1_800_000)
    group_initial_rebalance_delay_ms: int = setting("group.initial.rebalance.delay.ms", NOT_NEGATIVE, 3000)
    group_max_size: int = setting("group.max.size", POSITIVE, 2**31 - 1)

    offset_metadata_max_bytes: int = setting("offset.metadata.max.bytes", NOT_NEGATIVE, 4096)
    offsets_commit_timeout_ms: int = setting("offsets.commit.timeout.ms", POSITIVE, 5000)
    offsets_retention_minutes: int = setting("offsets.retention.minutes", POSITIVE, 10080)
    offsets_retention_check_interval_ms: int = setting("offsets.retention.check.interval.ms", POSITIVE_LONG, 600_000)
    offsets_topic_num_partitions: int = setting("offsets.topic.num.partitions", POSITIVE, 50)

    group_consumer_session_timeout_ms: int = setting("group.consumer.session.timeout.ms", POSITIVE, 45_000)
    group_consumer_min_session_timeout_ms: int = setting("group.consumer.min.session.timeout.ms", POSITIVE, 45_000)
    group_consumer_max_session_timeout_ms: int = setting("group.consumer.max.session.timeout.ms", POSITIVE, 60_000)
    group_consumer_heartbeat_interval_ms: int = setting("group.consumer.heartbeat.interval.ms", POSITIVE, 5000)
    group_consumer_min_heartbeat_interval_ms: int = setting("group.consumer.min.heartbeat.interval.ms", POSITIVE, 5000)
    group_consumer_max_heartbeat_interval_ms: int = setting(
        "group.consumer.max.heartbeat.interval.ms", POSITIVE, 15_000
    )
    group_consumer_assignment_interval_ms: int = setting("group.consumer.assignment.interval.ms", POSITIVE, 1000)
    group_consumer_max_size: int = setting("group.consumer.max.size", POSITIVE, 2**31 - 1)
    group_consumer_assignors: tuple[str, ...] = setting("group.consumer.assignors", Items(), ("uniform", "range"))
    group_consumer_migration_policy: str = setting("group.consumer.migration.policy", Text("a name"), "bidirectional")
    group_consumer_regex_refresh_interval_ms: int = setting(
        "group.consumer.regex.refresh.interval.ms", POSITIVE, 600_000
    )

    group_streams_session_timeout_ms: int = setting("group.streams.session.timeout.ms", POSITIVE, 45_000)
    group_streams_min_session_timeout_ms: int = setting("group.streams.min.session.timeout.ms", POSITIVE, 45_000)
    group_streams_max_session_timeout_ms: int = setting("group.streams.max.session.timeout.ms", POSITIVE, 60_000)
    group_streams_heartbeat_interval_ms: int = setting("group.streams.heartbeat.interval.ms", POSITIVE, 5000)
    group_streams_min_heartbeat_interval_ms: int = setting("group.streams.min.heartbeat.interval.ms", POSITIVE, 5000)
    group_streams_max_heartbeat_interval_ms: int = setting("group.streams.max.heartbeat.interval.ms", POSITIVE, 15_000)
    group_streams_assignment_interval_ms: int = setting("group.streams.assignment.interval.ms", NOT_NEGATIVE, 1000)
    group_streams_initial_rebalance_delay_ms: int = setting(
        "group.streams.initial.rebalance.delay.ms", NOT_NEGATIVE, 3000
    )
    group_streams_num_standby_replicas: int = setting("group.streams.num.standby.replicas", NOT_NEGATIVE, 0)
    group_streams_max_standby_replicas: int = setting("group.streams.max.standby.replicas", NOT_NEGATIVE, 2)
    group_streams_max_size: int = setting("group.streams.max.size", POSITIVE, 2**31 - 1)

    group_share_session_timeout_ms: int = setting("group.share.session.timeout.ms", POSITIVE, 45_000)
    group_share_min_session_timeout_ms: int = setting("group.share.min.session.timeout.ms", POSITIVE, 45_000)
    group_share_max_session_timeout_ms: int = setting("group.share.max.session.timeout.ms", POSITIVE, 60_000)
    group_share_heartbeat_interval_ms: int = setting("group.share.heartbeat.interval.ms", POSITIVE, 5000)
    group_share_min_heartbeat_interval_ms: int = setting("group.share.min.heartbeat.interval.ms", POSITIVE, 5000)
    group_share_max_heartbeat_interval_ms: int = setting("group.share.max.heartbeat.interval.ms", POSITIVE, 15_000)
    errors_deadletterqueue_auto_create_topics_enable: bool = setting(
        "errors.deadletterqueue.auto.create.topics.enable", Switch(), default=False
    )
    errors_deadletterqueue_topic_name_prefix: str | None = setting(
        "errors.deadletterqueue.topic.name.prefix", _Prefix("the beginning of a topic's name"), "dlq."
    )
    group_share_max_size: int = setting("group.share.max.size", Whole(10, 1000, decimal_only=True), 200)
    group_share_max_share_sessions: int = setting("group.share.max.share.sessions", POSITIVE, 2000)
    group_share_record_lock_duration_ms: int = setting(
        "group.share.record.lock.duration.ms", Whole(1000, 3_600_000, decimal_only=True), 30_000
    )
    group_share_min_record_lock_duration_ms: int = setting(
        "group.share.min.record.lock.duration.ms", Whole(1000, 30_000, decimal_only=True), 15_000
    )
    group_share_max_record_lock_duration_ms: int = setting(
        "group.share.max.record.lock.duration.ms", Whole(30_000, 3_600_000, decimal_only=True), 60_000
    )
    group_share_delivery_count_limit: int = setting(
        "group.share.delivery.count.limit", Whole(2, 10, decimal_only=True), 5
    )
    group_share_partition_max_record_locks: int = setting(
        "group.share.partition.max.record.locks", Whole(100, 10000, decimal_only=True), 2000
    )
