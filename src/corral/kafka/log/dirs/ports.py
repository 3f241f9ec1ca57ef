"""What the work in the background needs from the :class:`~corral.kafka.log.dirs.manager.LogManager`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from corral.kafka.log.dirs.directory import LogDirectory
    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.log.settings import ManagerSettings
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.system.errors import StorageError


class Logs(Protocol):
    """The open logs of a broker, and their directories."""

    settings: ManagerSettings
    directories: list[LogDirectory]
    on_flushed: Callable[[PartitionLog], None] | None
    on_shortened: Callable[[PartitionLog], None] | None
    on_space: Callable[[], None] | None
    removal_delay_ms: Callable[[PartitionKey], int]

    def __iter__(self) -> Iterator[tuple[PartitionKey, PartitionLog]]: ...
    def managed(self) -> Iterator[tuple[PartitionKey, PartitionLog]]: ...
    def is_managed(self, key: PartitionKey, opened: PartitionLog) -> bool: ...
    def is_open(self, opened: PartitionLog) -> bool: ...
    def is_moving(self, key: PartitionKey) -> bool: ...
    def directory_of(self, opened: PartitionLog) -> LogDirectory: ...
    def log_failed(self, path: Path, error: StorageError) -> None: ...
    def disk_failed(self, path: Path, error: StorageError) -> None: ...
    def run_in_thread(self, directory: LogDirectory, job: Callable[[], None], done: Callable[[], None]) -> None: ...
