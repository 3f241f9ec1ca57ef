"""Partitions of which a start finds several logs, or only an old copy.

Either a move was interrupted, or a topic was deleted and created again while a disk was offline.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from corral.kafka.log.checkpoints import PARTITION_METADATA, read_topic_id
from corral.kafka.log.dirs import old_copies
from corral.kafka.log.dirs.directory import STRAY, LogDirectory, marked_name
from corral.kafka.log.dirs.startup import KEPT
from corral.system.errors import DiskError

if TYPE_CHECKING:
    from pathlib import Path

    from corral.kafka.log.dirs.ports import Logs
    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.system.disk.filesystem import FileSystem

log = logging.getLogger(__name__)


class Duplicates:
    """Decides which log of a partition stays in ``in_use``, the table of the manager."""

    def __init__(self, logs: Logs, in_use: dict[PartitionKey, PartitionLog], filesystem: FileSystem) -> None:
        self.old_copies: list[tuple[PartitionKey, PartitionLog]] = []
        self.unreadable: set[PartitionKey] = set()
        """Partitions with a log that the start could not open."""
        self._undecided: dict[PartitionKey, list[tuple[LogDirectory, Path]]] = {}
        """Closed logs with the name of an open one, but another topic id. Only the controller knows the right one."""
        self._logs = logs
        self._in_use = in_use
        self._filesystem = filesystem

    def choose(self, key: PartitionKey, first: PartitionLog, second: PartitionLog) -> None:
        """Keep one of two logs open. Raises StorageError, OSError."""
        chosen, other = old_copies.choose(first, second)
        self._close(key, other)
        if old_copies.have_different_topics(chosen, other):
            log.warning("%s and %s belong to different topics with one name", chosen.directory, other.directory)
            self._undecided.setdefault(key, []).append((self._logs.directory_of(other), other.directory))
        else:
            other.move_to(other.directory.with_name(marked_name(key, STRAY)))
            log.warning(
                "%s-%d: there were two logs, because the broker has ended while one was moved. The one up to offset %d "
                "in %s is used. The other one, up to offset %d, is kept as %s. %s",
                *(*key, chosen.end_offset, chosen.directory, other.end_offset, other.directory, KEPT),
            )
        self._in_use[key] = chosen

    def _close(self, key: PartitionKey, opened: PartitionLog) -> None:
        del self._in_use[key], self._logs.directory_of(opened).logs[key]
        opened.release()

    def check_old_copies(self) -> None:
        """All directories are loaded. An old copy is used only if the new log cannot come back."""
        for key, opened in self.old_copies:
            if not self._logs.is_open(opened):
                continue
            if key in self.unreadable or any(each.failure is not None for each in self._logs.directories):
                log.error("%s: %s", opened.directory, old_copies.REFUSAL)
                self._close(key, opened)
            else:
                opened.has_lost_records = True
                log.error(
                    "%s-%d had moved to another directory, but its log there is missing or incomplete. The old copy %s "
                    "is used, which lacks any records from offset %d on",
                    *(*key, opened.directory, opened.end_offset),
                )

    def unmark_old_copies(self) -> None:
        """Call it when the integrity checkpoint says that those in use are incomplete."""
        while self.old_copies:
            key, opened = self.old_copies.pop()
            if key in self._in_use:
                # Only the marker may have had the start offset.
                opened.context.save_start(self._in_use[key], lambda: None)
            if self._logs.is_open(opened):
                try:
                    old_copies.unmark(opened.directory, self._filesystem)
                except OSError as error:
                    opened.disk_failed(error)

    def resolve(self, key: PartitionKey, topic_id: bytes) -> None:
        """Keep the log with this topic id, or else the open one, and set the others aside. Raises StorageError."""
        for directory, path in self._undecided.get(key, ()):
            try:
                if directory.failure is not None or not path.exists():
                    continue
                if read_topic_id(path / PARTITION_METADATA) != topic_id:
                    self.keep_closed_aside(key, path)
                elif key in self._in_use:
                    self._logs.keep_aside(*key)
            except OSError as error:
                raise DiskError("set the log aside", error, path) from error
        self._undecided.pop(key, None)

    def set_undecided_aside(self) -> None:
        """Keep the open logs, because there is no controller to ask. Raises StorageError."""
        for key in tuple(self._undecided):
            self.resolve(key, b"")

    def keep_closed_aside(self, key: PartitionKey, path: Path) -> None:
        """Free the name of a closed log that belongs to an earlier topic. Raises OSError."""
        aside = path.with_name(marked_name(key, STRAY))
        self._filesystem.rename(path, aside)
        log.warning("%s belongs to an earlier topic with this name. It is kept as %s. %s", path, aside, KEPT)
