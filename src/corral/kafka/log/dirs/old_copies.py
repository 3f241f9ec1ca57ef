"""The files that a log leaves behind when it moves to another directory.

They stay until the new files are synced, and lack the records that are acknowledged meanwhile. A marker file tells the
next start so, which may not see the new files.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.kafka.log.checkpoints import PARTITION_METADATA, read_topic_id
from corral.kafka.log.recovery.gaps import KnownDamage, merge_gaps
from corral.kafka.log.segment import NO_OFFSET
from corral.system.disk.filesystem import remove_if_present, write_fully
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from pathlib import Path

    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.records.batch import BatchHeader
    from corral.system.disk.filesystem import FileSystem

log = logging.getLogger(__name__)

MARKER: Final = "corral-moved"
"""Holds the start offset, because the checkpoints of the old directory no longer do."""
REFUSAL: Final = (
    "this is an old copy: the log has moved to another directory, and is offline there. To go on without its later "
    "records, remove the failed directory from log.dirs, or move the damaged log away, and restart the broker"
)


def mark(path: Path, start_offset: int, filesystem: FileSystem) -> None:
    """Mark an old copy if its disk allows it. A full or failing disk is a usual reason for a move."""
    try:
        # Not through a temporary file: the name is what matters, and it needs no free block.
        descriptor = filesystem.create(path / MARKER)
        try:
            write_fully(filesystem, descriptor, b"%d\n" % start_offset, 0)
        finally:
            filesystem.close(descriptor)
    except OSError as error:
        log.warning("Cannot write %s, which marks the old copy until it is deleted: %s", path / MARKER, error)


def sync_marker(path: Path, filesystem: FileSystem) -> None:
    """It runs in a thread, so the copy may be deleted already. Raises OSError."""
    with suppress(FileNotFoundError):
        filesystem.sync_directory(path)


def unmark(path: Path, filesystem: FileSystem) -> None:
    """An old copy is the log again. Raises OSError."""
    remove_if_present(path / MARKER, filesystem)


def marked_start(path: Path) -> int | None:
    """The start offset of an old copy; None for any other log. Raises OSError."""
    try:
        return int((path / MARKER).read_bytes())
    except FileNotFoundError:
        return None
    except ValueError:
        # A power failure or a full disk has left only the name.
        return 0


def is_marked(path: Path) -> bool:
    """Whether a directory has an old copy. Raises OSError."""
    return marked_start(path) is not None


def choose(first: PartitionLog, second: PartitionLog) -> tuple[PartitionLog, PartitionLog]:
    """Of two logs of a partition, the one to use and the other one. Raises StorageError, OSError."""
    old, new = sorted((first, second), key=lambda each: not is_marked(each.directory))
    if is_marked(old.directory):
        if have_different_topics(old, new):
            return new, old
        _inherit_start(new, old)
    behind, ahead = sorted((old, new), key=lambda each: (each.leader_epochs.latest or 0, each.end_offset))
    start = ahead.start_offset
    if ahead.has_lost_records and _intact_offsets(behind, start) > _intact_offsets(ahead, start):
        behind.has_lost_records = True
        return behind, ahead
    return ahead, behind


def have_different_topics(first: PartitionLog, second: PartitionLog) -> bool:
    """Whether two logs have different topic ids. A copy may lack its id. Raises StorageError, OSError."""
    topic_ids = {read_topic_id(each.directory / PARTITION_METADATA) for each in (first, second)}
    if None in topic_ids and (is_marked(first.directory) or is_marked(second.directory) or _share_batch(first, second)):
        return False
    return len(topic_ids) > 1


def _share_batch(first: PartitionLog, second: PartitionLog) -> bool:
    """Whether both have the same first or last common batch. Compaction or a truncation can hide a copy."""
    offsets = max(first.start_offset, second.start_offset), min(first.end_offset, second.end_offset) - 1
    return any((header := _header_at(first, each)) and header == _header_at(second, each) for each in offsets)


def _header_at(opened: PartitionLog, offset: int) -> BatchHeader | None:
    # An error would take the directory offline that is being loaded, which may be the healthy one.
    with suppress(StorageError, OSError):
        for segment in reversed(opened.segments):
            if segment.base_offset <= offset:
                found = segment.find(offset)
                return None if found is None else next((header for _, header in segment.headers(found[0])), None)
    return None


def _inherit_start(new: PartitionLog, old: PartitionLog) -> None:
    """The new directory may not have checkpointed the start offset. In a later epoch, offsets may have been reused."""
    if new.start_offset < old.start_offset <= new.end_offset and new.leader_epochs.latest == old.leader_epochs.latest:
        new.advance_high_watermark(max(new.high_watermark, old.start_offset))
        new.delete_before(old.start_offset, "they were deleted before the log was moved")


def _intact_offsets(opened: PartitionLog, start: int) -> int:
    """How many offsets from ``start`` on a log has, without its lost head and its gaps."""
    start, end = max(start, opened.start_offset, opened.lost_head_end), opened.end_offset
    found = KnownDamage.read(opened.directory)._replace(gap_offset=opened.gap_offset).gaps
    gaps = merge_gaps((first, end if after == NO_OFFSET else min(after, end)) for first, after in found)
    return len(range(start, end)) - sum(len(range(max(first, start), after)) for first, after in gaps)
