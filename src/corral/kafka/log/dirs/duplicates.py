"""Partitions of which a start finds several logs, or only an old copy.

Either a move was interrupted, or a topic was deleted and created again while a disk was offline.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from corral.kafka.log.checkpoints import PARTITION_METADATA, read_topic_id
from corral.kafka.log.dirs import old_copies
from corral.kafka.log.dirs.directory import STRAY, marked_name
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
        self.undecided: dict[PartitionKey, list[PartitionLog]] = {}
        """Logs with the name of one in use, but another topic id. Only the metadata can tell the right one.

        They stay in the tables of their directories, so that the checkpoints keep their offsets.
        """
        self._logs = logs
        self._in_use = in_use
        self._filesystem = filesystem

    def choose(self, key: PartitionKey, first: PartitionLog, second: PartitionLog) -> None:
        """A ``second`` log was opened. Keep one log of each topic, and use one. Raises StorageError, OSError."""
        logs = [first, *self._waiting(key)]
        twin = next((each for each in logs if not old_copies.have_different_topics(each, second)), None)
        if twin is None:
            log.warning("%s and %s belong to different topics with one name", first.directory, second.directory)
            logs[:1] = old_copies.choose(first, second)
        else:
            logs[logs.index(twin)] = self._keep_one(key, twin, second)
        self._in_use[key] = logs[0]
        if len(logs) > 1:
            self.undecided[key] = logs[1:]

    def _keep_one(self, key: PartitionKey, first: PartitionLog, second: PartitionLog) -> PartitionLog:
        chosen, other = old_copies.choose(first, second)
        self._close(key, other)
        other.move_to(other.directory.with_name(marked_name(key, STRAY)))
        log.warning(
            "%s-%d: there were two logs, because the broker has ended while one was moved. The one up to offset %d in "
            "%s is used. The other one, up to offset %d, is kept as %s. %s",
            *(*key, chosen.end_offset, chosen.directory, other.end_offset, other.directory, KEPT),
        )
        return chosen

    def _waiting(self, key: PartitionKey) -> list[PartitionLog]:
        """The undecided logs that were neither closed nor taken into use since."""
        in_use = self._in_use.get(key)
        return [each for each in self.undecided.get(key, ()) if not each.is_released and each is not in_use]

    def promote(self, key: PartitionKey) -> PartitionLog | None:
        """The log in use was deleted. Let an undecided one take its place, and return it. Raises StorageError."""
        # A log without an id would get that of the next topic with this name.
        other = next((each for each in self._waiting(key) if read_topic_id(each.directory / PARTITION_METADATA)), None)
        if other is not None:
            self._in_use[key] = other
        return other

    def _close(self, key: PartitionKey, opened: PartitionLog) -> None:
        if self._in_use.get(key) is opened:
            del self._in_use[key]
        del self._logs.directory_of(opened).logs[key]
        opened.release()

    def check_old_copies(self) -> None:
        """All directories are loaded. An old copy is used only if the new log cannot come back."""
        for key, opened in self.old_copies:
            if opened.is_released:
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
            if (kept := self._in_use.get(key) if opened.is_released else opened) is not None:
                # Only the marker may have had the start offset.
                kept.context.save_start(kept, lambda: None)
            if not opened.is_released:
                try:
                    old_copies.unmark(opened.directory, self._filesystem)
                except OSError as error:
                    opened.disk_failed(error)

    def resolve(self, key: PartitionKey, topic_id: bytes | None) -> PartitionLog | None:
        """Use the log with this topic id, and set the others aside. Raises StorageError.

        Returns the log if it was not in use before. If no log has the id, the one in use stays.
        """
        adopted = None
        for other in self._waiting(key):
            if topic_id is not None and read_topic_id(other.directory / PARTITION_METADATA) == topic_id:
                if key in self._in_use:
                    self._logs.keep_aside(*key)
                self._in_use[key] = adopted = other
            else:
                self.keep_closed_aside(key, other.directory)
        self.undecided.pop(key, None)
        return adopted

    def keep_closed_aside(self, key: PartitionKey, path: Path) -> None:
        """Free the name of a log that belongs to an earlier topic, and is not in use. Raises StorageError."""
        aside = path.with_name(marked_name(key, STRAY))
        try:
            self._filesystem.rename(path, aside)
        except OSError as error:
            raise DiskError("rename the directory", error, path) from error
        self.forget(key, path)
        log.warning("%s belongs to an earlier topic with this name. It is kept as %s. %s", path, aside, KEPT)

    def forget(self, key: PartitionKey, path: Path) -> None:
        """Close the undecided log in ``path``, if there is one. Its files are gone or offline."""
        for other in self._waiting(key):
            if other.directory == path:
                self._close(key, other)
