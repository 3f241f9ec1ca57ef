"""Settings of a broker for its logs, besides the defaults of topics."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from corral.kafka.log.set_aside import DEFAULT_MAX_BYTES
from corral.system.settings.declarations import admit, setting
from corral.system.settings.values import LONG_MAX, Switch, Whole

_TIME: Final = Whole(0, LONG_MAX, decimal_only=True)
_PERIOD: Final = Whole(1, LONG_MAX, decimal_only=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class ManagerSettings:
    """Each field is named after its key in ``server.properties``."""

    log_retention_check_interval_ms: int = setting("log.retention.check.interval.ms", _PERIOD, 300_000)
    log_flush_scheduler_interval_ms: int = setting("log.flush.scheduler.interval.ms", _PERIOD, LONG_MAX)
    """How often ``flush.ms`` is looked at; at least once a second, so that it works with the default, too."""
    log_flush_offset_checkpoint_interval_ms: int = setting("log.flush.offset.checkpoint.interval.ms", _PERIOD, 60_000)
    log_flush_start_offset_checkpoint_interval_ms: int = setting(
        "log.flush.start.offset.checkpoint.interval.ms", _PERIOD, 60_000
    )
    replica_high_watermark_checkpoint_interval_ms: int = setting(
        "replica.high.watermark.checkpoint.interval.ms", _PERIOD, 5_000
    )
    producer_id_expiration_ms: int = setting("producer.id.expiration.ms", _PERIOD, 86_400_000)
    producer_id_expiration_check_interval_ms: int = setting(
        "producer.id.expiration.check.interval.ms", _PERIOD, 600_000
    )
    log_initial_task_delay_ms: int = setting("log.initial.task.delay.ms", _TIME, 30_000)
    log_cleaner_enable: bool = setting("log.cleaner.enable", Switch(), default=True)
    log_cleaner_backoff_ms: int = setting("log.cleaner.backoff.ms", _TIME, 15_000)
    log_cleaner_dedupe_buffer_size: int = setting(
        "log.cleaner.dedupe.buffer.size", Whole(1, LONG_MAX, decimal_only=True), 128 << 20
    )
    """Memory (bytes) for the keys that a compaction remembers."""
    log_cleaner_replica_wait_max_ms: int = setting("log.cleaner.replica.wait.max.ms", _TIME, 7 * 86_400_000)
    """How much longer than ``delete.retention.ms`` tombstones and markers stay while a replica is not in sync."""
    log_set_aside_max_bytes: int = setting(
        "log.set.aside.max.bytes", Whole(0, LONG_MAX, decimal_only=True), DEFAULT_MAX_BYTES
    )
    """The space in each log directory for records that replication or recovery has cut from logs."""
    log_dir_reserve_bytes: int = setting("log.dir.reserve.bytes", Whole(0, LONG_MAX, decimal_only=True), 128 << 20)
    """The space that each log directory holds back for a start on a full disk; at most a sixteenth of the disk."""
    replica_alter_log_dirs_io_max_bytes_per_second: int = setting(
        "replica.alter.log.dirs.io.max.bytes.per.second", _TIME, LONG_MAX
    )
    """How fast logs are moved between directories, all together."""
    alter_log_dirs_replication_quota_window_num: int = setting(
        "alter.log.dirs.replication.quota.window.num", Whole(2, decimal_only=True), 11
    )
    alter_log_dirs_replication_quota_window_size_seconds: int = setting(
        "alter.log.dirs.replication.quota.window.size.seconds", Whole(1, decimal_only=True), 1
    )
    max_open_files: int = 4_096
    """At most this many segments are kept open, and at most a quarter of ``ulimit -n``."""

    def __post_init__(self) -> None:
        admit(self)
