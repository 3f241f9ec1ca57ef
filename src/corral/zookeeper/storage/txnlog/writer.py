"""Appending to the transaction log, by groups.

The event loop appends and takes; the loop itself or a worker thread writes what was taken:

    append, append, roll, append  ->  take()  ->  write(batch): one pwrite and one fdatasync for each file

Nothing that ``append`` took may be acknowledged before the ``write`` of its batch has returned. ``append``, ``roll``
and ``take`` belong to one thread, ``write`` to one thread at a time, in the order of the batches.

After a failed write or sync the writer accepts nothing more: after a failed fsync the page cache may differ from the
disk, so a second try that succeeds proves nothing. Everything acknowledged before is on disk. A half-written batch is a
torn end, which the next start drops.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import REAL, FileSystem, write_fully
from corral.system.disk.open_files import retry_during_shortage
from corral.system.errors import DiskError, StorageError
from corral.zookeeper.storage.files import log_name
from corral.zookeeper.storage.txnlog.format import (
    FRAME,
    HEADER,
    LARGEST_UNSYNCED_BYTES,
    MARK,
    entry_zxid,
    frame_entries,
    padded_size,
)
from corral.zookeeper.storage.txnlog.marks import SPACING_BYTES, LogMark, LogMarks
from corral.zookeeper.storage.txnlog.reader import LogReader

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

DEFAULT_PREALLOCATION_BYTES: Final = 64 << 20
"""By how much a log grows ahead of its records (``preAllocSize``, 65536 KiB)."""

ZERO_AHEAD_BYTES: Final = 128 << 10
"""Up to the next multiple of this, a write brings zeros along behind its records.

Writing over blocks that were written before spares the sync a journal commit: on ext4 it takes 140 us instead of 190
for a record of 1 KiB, and larger steps make single syncs slow. Writes of this size and more gain nothing from it.
"""

_ZEROS: Final = bytes(ZERO_AHEAD_BYTES)
_FRAMING: Final = FRAME.size + len(MARK)


@dataclass(slots=True)
class Segment:
    """Entries for one file: a new one named by ``first_zxid``, or the current one if that is None."""

    first_zxid: int | None
    entries: list[bytes] = field(default_factory=list)


@dataclass(slots=True)
class Batch:
    """What one call of :meth:`TxnLogWriter.write` makes durable: ``count`` entries, ``size_bytes`` in the files."""

    segments: list[Segment]
    count: int
    size_bytes: int

    @property
    def last_zxid(self) -> int:
        """The zxid up to which the log is durable once the batch is written."""
        return entry_zxid(self.segments[-1].entries[-1])


class TxnLogWriter:
    """Writes the logs of one directory. A writer always begins a new file, and never continues an existing one."""

    def __init__(
        self,
        directory: Path,
        *,
        preallocation_bytes: int = DEFAULT_PREALLOCATION_BYTES,
        force_sync: bool = True,
        size_limit_bytes: int | None = None,
        filesystem: FileSystem = REAL,
    ) -> None:
        """``force_sync=False`` leaves syncing to the system; ``size_limit_bytes`` begins a new log at that size."""
        self.directory = directory
        self._preallocation_bytes = preallocation_bytes
        self.force_sync = force_sync
        self._size_limit_bytes = size_limit_bytes
        self._filesystem = filesystem
        # Of the appending thread.
        self._entries: list[bytes] | None = None
        self._segments: list[Segment] = []
        self._rolled = True
        self.size_bytes = 0
        """Bytes taken for the current log, its header included; 0 if the next append starts a new one."""
        self.marks = LogMarks()
        """Positions of some of the records."""
        self.taken_bytes = 0
        """Size of all entries that were ever taken."""
        self._log_zxid = 0
        self._marked_at = 0
        """Where in the current log the latest mark is."""
        # Of the writing thread.
        self._file: _OpenLog | None = None
        self._failure: StorageError | None = None
        self.last_sync_ms = 0.0
        """How long the latest sync took."""
        self.grown: Callable[[int, int], None] = lambda _zxid, _size: None
        """Gets a log's first zxid and its padded size when these are durable, before the write returns."""
        self._file_zxid = 0

    def __repr__(self) -> str:
        return f"TxnLogWriter({str(self.directory)!r}, size_bytes={self.size_bytes})"

    # Bypassed by C
    def append(self, zxid: int, entry: bytes) -> None:
        """Queue one entry, whose zxid is ``zxid``, for the next batch. Does no input or output."""
        entries = self._entries
        if entries is None:
            entries = self._open_segment(zxid)
        entries.append(entry)

    def append_all(self, zxid: int, entries: list[bytes]) -> None:
        """Queue entries, the first with the zxid ``zxid``, for the next batch. Does no input or output."""
        queued = self._entries
        if queued is None:
            queued = self._open_segment(zxid)
        queued.extend(entries)

    def extend(self, transactions: Sequence[tuple[int, bytes]]) -> None:
        """Queue entries, as pairs of zxid and entry, for the next batch. Does no input or output."""
        entries = self._entries
        if entries is None:
            entries = self._open_segment(transactions[0][0])
        entries.extend([entry for _, entry in transactions])

    def roll(self) -> None:
        """The next append starts a new file."""
        self._rolled = True
        self._entries = None

    @property
    def first_waiting_zxid(self) -> int | None:
        """The first zxid that was appended and not taken; None if there is none."""
        return entry_zxid(self._segments[0].entries[0]) if self._segments else None

    def give_up(self) -> None:
        """Drop what was appended and not taken; the next append starts a new file."""
        self._segments = []
        self.roll()
        self.size_bytes = 0

    def take(self) -> Batch | None:
        """All that was appended since the last call, or None if that is nothing."""
        segments = self._segments
        if not segments:
            return None
        count = size_bytes = 0
        for segment in segments:
            entries = segment.entries
            if segment.first_zxid is not None:
                self._log_zxid = segment.first_zxid
                self.size_bytes = len(HEADER)
            if segment.first_zxid is not None or self.size_bytes - self._marked_at >= SPACING_BYTES:
                self._marked_at = self.size_bytes
                self.marks.note(LogMark(entry_zxid(entries[0]), self._log_zxid, self.size_bytes, self.taken_bytes))
            taken = sum(map(len, entries))
            part = taken + len(entries) * _FRAMING
            self.taken_bytes += taken
            self.size_bytes += part
            size_bytes += part
            count += len(entries)
        self._segments = []
        self._entries = None
        if self._size_limit_bytes is not None and self.size_bytes > self._size_limit_bytes:
            self._rolled = True
        if self._rolled:
            self.size_bytes = 0
        return Batch(segments, count, size_bytes)

    def write(self, batch: Batch) -> None:
        """Return once the whole batch is on disk. Raises :class:`~corral.system.errors.StorageError`, for good."""
        if self._failure is not None:
            raise self._failure
        try:
            for segment in batch.segments:
                self._write_segment(segment)
        except StorageError as error:
            self._failure = error
            raise

    def write_unsynced(self, batch: Batch) -> int | None:
        """Write a batch that fits into the current file as it is; returns the descriptor that is then to be synced.

        None if the batch needs :meth:`write`: nothing was done. If the sync fails, call :meth:`sync_failed`.
        """
        file = self._file_with_room(batch)
        if file is None:
            return None
        try:
            self._write(file, frame_entries(batch.segments[0].entries))
        except StorageError as error:
            self._failure = error
            raise
        return file.descriptor

    def begin_write(self, batch: Batch) -> tuple[int, bytes, int] | None:
        """Leave the writing of such a batch to the caller: descriptor, bytes and position.

        None if the batch needs :meth:`write`. If the write or the sync fails, call :meth:`write_failed` or
        :meth:`sync_failed`.
        """
        file = self._file_with_room(batch)
        if file is None:
            return None
        position = file.position
        data = frame_entries(batch.segments[0].entries)
        file.position = end = position + len(data)
        if end > file.written:
            data += _ZEROS[: _zeros_behind(data, end, file.size)]
            file.written = position + len(data)
        return file.descriptor, data, position

    def _file_with_room(self, batch: Batch) -> _OpenLog | None:
        """The current file, if a batch fits into it as it is."""
        if self._failure is not None:
            raise self._failure
        file = self._file
        if file is None or len(batch.segments) != 1 or batch.segments[0].first_zxid is not None:
            return None
        if batch.size_bytes > LARGEST_UNSYNCED_BYTES:
            return None
        if padded_size(file.position + batch.size_bytes, file.size, self._preallocation_bytes) != file.size:
            return None
        return file

    def sync_written(self) -> None:
        """Sync what :meth:`write_unsynced` wrote. Raises :class:`~corral.system.errors.StorageError`, for good."""
        assert self._file is not None
        try:
            self._sync(self._file)
        except StorageError as error:
            self._failure = error
            raise

    def sync_failed(self, error: OSError) -> StorageError:
        """The sync of what :meth:`write_unsynced` wrote has failed: nothing more can be written."""
        file = self._file
        assert file is not None
        self._failure = DiskError("sync the log", error, file.path, file.position)
        return self._failure

    def write_failed(self, error: OSError) -> StorageError:
        """A write that :meth:`begin_write` left to the caller has failed: nothing more can be written."""
        file = self._file
        assert file is not None
        self._failure = DiskError("append to the log", error, file.path, file.position)
        return self._failure

    def close(self) -> None:
        """Close the current file. What was appended but not written is dropped."""
        file, self._file = self._file, None
        if file is not None:
            self._filesystem.close(file.descriptor)

    def _open_segment(self, zxid: int) -> list[bytes]:
        segment = Segment(zxid if self._rolled else None)
        self._rolled = False
        self._segments.append(segment)
        self._entries = segment.entries
        return segment.entries

    def _write_segment(self, segment: Segment) -> None:
        parts = _split(segment.entries)
        if segment.first_zxid is None:
            file = self._file
            assert file is not None
        else:
            # The previous file's records were synced with their segment: a later file never outlives them.
            self.close()
            file = self._file = self._create(self.directory / log_name(segment.first_zxid))
            self._file_zxid = segment.first_zxid
        for number, entries in enumerate(parts):
            data = frame_entries(entries)
            if number == 0 and segment.first_zxid is not None:
                data = HEADER + data
            self._write(file, data)
            self._sync(file)
        if segment.first_zxid is not None:
            try:
                retry_during_shortage(lambda: self._filesystem.sync_directory(self.directory))
            except OSError as error:
                raise DiskError("sync the directory", error, self.directory) from error
        self.grown(self._file_zxid, file.size)

    def _create(self, path: Path) -> _OpenLog:
        try:
            return _OpenLog(path, retry_during_shortage(lambda: self._filesystem.create(path)))
        except FileExistsError:
            # A log is named by its first record. Recovery would have applied that record if it were readable, and the
            # zxid would not be used again. So the file is empty, or has the torn remains of a first write.
            if any(True for _ in LogReader(path)):
                raise StorageError("the new log's name is taken by a log that holds transactions", path) from None
        except OSError as error:
            raise DiskError("create the log", error, path) from error
        try:
            self._filesystem.unlink(path)
            return _OpenLog(path, retry_during_shortage(lambda: self._filesystem.create(path)))
        except OSError as error:
            raise DiskError("replace an empty log", error, path) from error

    def _write(self, file: _OpenLog, data: bytes) -> None:
        position = file.position
        try:
            if position == 0:
                size = padded_size(len(HEADER), len(HEADER), self._preallocation_bytes)
            else:
                size = padded_size(position, file.size, self._preallocation_bytes)
            end = position + len(data)
            if end > file.written:
                zeros = _zeros_behind(data, end, size)
                if zeros:
                    data += _ZEROS[:zeros]
                file.written = end + zeros
            retry_during_shortage(lambda: write_fully(self._filesystem, file.descriptor, data, position))
            if size > max(file.size, file.written):
                self._filesystem.truncate(file.descriptor, size)
            file.position = end
            file.size = size
        except OSError as error:
            raise DiskError("append to the log", error, file.path, position) from error

    def _sync(self, file: _OpenLog) -> None:
        if not self.force_sync:
            return
        started = time.perf_counter()
        try:
            self._filesystem.sync_data(file.descriptor)
        except OSError as error:
            raise DiskError("sync the log", error, file.path, file.position) from error
        self.last_sync_ms = (time.perf_counter() - started) * 1000


@dataclass(slots=True)
class _OpenLog:
    """The file being written: where the next record goes, its padded length, and how far blocks were written."""

    path: Path
    descriptor: int
    position: int = 0
    size: int = 0
    written: int = 0


def _zeros_behind(data: bytes, end: int, size: int) -> int:
    """How many zeros a write brings along that ends at ``end``, in a file of ``size`` bytes."""
    return max(0, min(-end % ZERO_AHEAD_BYTES, size - end)) if len(data) < ZERO_AHEAD_BYTES else 0


def _split(entries: list[bytes]) -> list[list[bytes]]:
    """The entries in runs of at most LARGEST_UNSYNCED_BYTES, or of one entry."""
    if sum(map(len, entries)) <= LARGEST_UNSYNCED_BYTES:
        return [entries]
    runs: list[list[bytes]] = [[]]
    size = 0
    for entry in entries:
        if runs[-1] and size + len(entry) > LARGEST_UNSYNCED_BYTES:
            runs.append([])
            size = 0
        runs[-1].append(entry)
        size += len(entry)
    return runs
