"""Settings of a broker for tiered storage. Those of topics are in :mod:`corral.kafka.log.config`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from corral.kafka.tiers.stores import check_location
from corral.system.settings.declarations import admit, setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.values import LONG_MAX, Switch, Text, Whole

_TIME: Final = Whole(1, decimal_only=True)
_COUNT: Final = Whole(1, decimal_only=True)
_POOL: Final = Whole(-1, decimal_only=True)
_RATE: Final = Whole(1, LONG_MAX, decimal_only=True)

LOCATION: Final = "remote.log.storage.location"


@dataclass(frozen=True, slots=True, kw_only=True)
class TierSettings:
    """Each field is named after its key in ``server.properties``. All keys but the location are Kafka's."""

    remote_log_storage_system_enable: bool = setting("remote.log.storage.system.enable", Switch(), default=False)
    remote_log_storage_location: str | None = setting(
        LOCATION, Text("file:///FOLDER or s3://BUCKET/PREFIX, the same for all brokers of a cluster"), None
    )
    remote_log_manager_task_interval_ms: int = setting(
        "remote.log.manager.task.interval.ms", Whole(1, LONG_MAX, decimal_only=True), 30_000
    )
    """How often the broker looks for segments to copy, and for copies to delete."""
    remote_log_manager_thread_pool_size: int = setting("remote.log.manager.thread.pool.size", _COUNT, 10)
    remote_log_manager_copier_thread_pool_size: int = setting("remote.log.manager.copier.thread.pool.size", _POOL, -1)
    """How many segments are copied at a time; -1 is the size of the pool above."""
    remote_log_manager_copy_max_bytes_per_second: int = setting(
        "remote.log.manager.copy.max.bytes.per.second", _RATE, LONG_MAX
    )
    remote_log_manager_copy_quota_window_num: int = setting("remote.log.manager.copy.quota.window.num", _COUNT, 11)
    remote_log_manager_copy_quota_window_size_seconds: int = setting(
        "remote.log.manager.copy.quota.window.size.seconds", _COUNT, 1
    )
    remote_log_manager_fetch_max_bytes_per_second: int = setting(
        "remote.log.manager.fetch.max.bytes.per.second", _RATE, LONG_MAX
    )
    remote_log_manager_fetch_quota_window_num: int = setting("remote.log.manager.fetch.quota.window.num", _COUNT, 11)
    remote_log_manager_fetch_quota_window_size_seconds: int = setting(
        "remote.log.manager.fetch.quota.window.size.seconds", _COUNT, 1
    )
    remote_log_reader_threads: int = setting("remote.log.reader.threads", _COUNT, 10)
    remote_log_reader_max_pending_tasks: int = setting("remote.log.reader.max.pending.tasks", _COUNT, 100)
    remote_fetch_max_wait_ms: int = setting("remote.fetch.max.wait.ms", _TIME, 500)
    """How long a Fetch waits for records from the store; what arrives later is there for the next one."""
    remote_log_index_file_cache_total_size_bytes: int = setting(
        "remote.log.index.file.cache.total.size.bytes", Whole(1, LONG_MAX, decimal_only=True), 1 << 30
    )
    """How much of what was read from the store is kept on the disk of the broker."""
    remote_list_offsets_request_timeout_ms: int = setting("remote.list.offsets.request.timeout.ms", _TIME, 30_000)

    def __post_init__(self) -> None:
        admit(self)
        if not self.remote_log_storage_system_enable:
            return
        if not self.remote_log_storage_location:
            raise ConfigError(
                f"{LOCATION} is missing: it names the folder (file:///FOLDER) or the bucket (s3://BUCKET/PREFIX) for "
                "remote segments",
                "remote.log.storage.system.enable",
            )
        try:
            check_location(self.remote_log_storage_location)
        except ValueError as error:
            raise ConfigError(f"{LOCATION}={self.remote_log_storage_location}: {error}", LOCATION) from None

    @property
    def copiers(self) -> int:
        """How many segments are copied at a time."""
        size = self.remote_log_manager_copier_thread_pool_size
        return size if size > 0 else self.remote_log_manager_thread_pool_size
