"""The writer of a data set.

A data set is a folder with Parquet files and a manifest that names them. New files are written and synced first, then
the manifest changes at once. So after a crash a file without an entry in the manifest is rubbish, and the next writer
deletes it. Files that were replaced stay for a while, because queries may still read them.
"""

from __future__ import annotations

import logging
import os
import re
import secrets
import shutil
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

import duckdb

from corral.system.clock import Clock
from corral.system.disk.filesystem import REAL, FileSystem, remove_if_present, sync_path
from corral.system.disk.lock import DirectoryLock
from corral.system.errors import DirectoryInUseError, DiskError, StorageError
from corral.timeline import manifest as manifests
from corral.timeline.columns import TIME, Column, ColumnType, Merge, quote, stored_types, text
from corral.timeline.errors import TimelineError
from corral.timeline.manifest import Manifest, Segment

log = logging.getLogger(__name__)

SEGMENT_UNITS: Final = ("hour", "day", "week", "month", "quarter", "year")
"""How much time one file can cover."""
KEEP_REPLACED_S: Final = 600.0
"""How long a replaced file stays: longer than a query may take."""
_LOCK_TRIES: Final = 10
_LOCK_AGAIN_S: Final = 0.03
_ROWS, _SKETCHES = 122_880, 8_192
"""Rows in a group of a Parquet file, without and with sketches."""
_NAME: Final = re.compile(r"[^\s./\\\x00-\x1f][^/\\\x00-\x1f]{0,199}")

Offsets = Mapping[str, Mapping[int, int]]


class DataSet:
    """A data set, open for writing; a context manager.

    Raises :class:`~corral.system.errors.DirectoryInUseError` if another process writes it, and ``FileNotFoundError`` if
    it does not exist.
    """

    def __init__(self, directory: Path, *, filesystem: FileSystem = REAL, clock: Clock | None = None) -> None:
        manifests.read(directory)
        self.directory = directory
        self._filesystem = filesystem
        self._clock = clock or Clock()
        self._lock = _lock_patiently(directory)
        self._uncommitted: set[str] = set()
        try:
            self.manifest = manifests.read(directory)
            self.delete_replaced()
        except BaseException:
            self.close()
            raise

    @classmethod
    def create(
        cls,
        home: Path,
        name: str,
        columns: Iterable[Column],
        specification: Mapping[str, Any] | None = None,
        *,
        filesystem: FileSystem = REAL,
        clock: Clock | None = None,
    ) -> Self:
        """Create an empty data set in a folder of its own below ``home``. Raises FileExistsError if it exists."""
        directory = home / checked_name(name)
        columns = tuple(columns)
        if not columns or columns[0] != Column(TIME, ColumnType.TIME):
            raise TimelineError(f"the first column of a data set must be {TIME}")
        try:
            filesystem.make_directory(directory)
            sync_path(directory, filesystem)
        except OSError as error:
            raise DiskError("create the folder", error, directory) from error
        with DirectoryLock(directory):
            if (directory / manifests.FILE).exists():
                raise FileExistsError(f"the data set {name} exists already")
            manifests.write(directory, Manifest(name, columns, specification=specification or {}), filesystem)
        return cls(directory, filesystem=filesystem, clock=clock)

    def __repr__(self) -> str:
        return f"DataSet({str(self.directory)!r})"

    def close(self) -> None:
        """Let other processes write."""
        self._lock.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def write(
        self,
        connection: duckdb.DuckDBPyConnection,
        source: str,
        *,
        unit: str = "day",
        columns: Sequence[Column] | None = None,
    ) -> list[Segment]:
        """Write the rows of a table into new files, one for each ``unit`` of time, and sync them.

        ``source`` is the name of a table or view of ``connection`` as SQL writes it. It must have the columns that
        :func:`~corral.timeline.columns.stored_types` lists. The rows count after :meth:`commit`. ``columns`` are those
        that the data set will have then, if that changes them.
        """
        if unit not in SEGMENT_UNITS:
            raise ValueError(f"{unit!r} is not one of {', '.join(SEGMENT_UNITS)}")
        columns = self.manifest.columns if columns is None else columns
        types = stored_types(columns)
        selected = ", ".join(f"CAST({quote(name)} AS {kind}) AS {quote(name)}" for name, kind in types.items())
        order = ", ".join(quote(column.name) for column in columns if column.merge is None)
        # The writer keeps a group in memory, and a sketch takes a thousand values there.
        group_size = _SKETCHES if any(column.merge is Merge.STATE for column in columns) else _ROWS
        segments = []
        intervals = connection.execute(
            f"SELECT DISTINCT date_trunc('{unit}', {TIME}::TIMESTAMP) AS start, start + INTERVAL '1 {unit}', "
            f"epoch_ms(start), epoch_ms(start + INTERVAL '1 {unit}') FROM {source} ORDER BY start"
        ).fetchall()
        for start, end, start_ms, end_ms in intervals:
            file = f"{datetime.fromtimestamp(start_ms / 1000, UTC):%Y-%m-%dT%H}-{secrets.token_hex(6)}.parquet"
            path = self.directory / file
            self._uncommitted.add(file)
            try:
                [(rows,)] = connection.execute(
                    f"COPY (SELECT {selected} FROM {source} WHERE {TIME} >= $1 AND {TIME} < $2 ORDER BY {order}) "
                    f"TO {text(str(path))} (FORMAT parquet, COMPRESSION zstd, ROW_GROUP_SIZE {group_size})",
                    [start, end],
                ).fetchall()
            except duckdb.IOException as error:
                raise StorageError(f"cannot write the file: {error}", path) from error
            segments.append(Segment(file, start_ms, end_ms, rows, self._sync(path)))
        if segments:
            self._sync_names()
        return segments

    def commit(
        self,
        add: Sequence[Segment] = (),
        remove: Sequence[str] = (),
        *,
        before: Offsets | None = None,
        after: Offsets | None = None,
        **fields: Any,
    ) -> Manifest:
        """Make new files count and others not, together with the offsets up to which records are in them.

        ``before`` has the offsets at which the new records begin. If the data set is at other ones, nothing changes and
        TimelineError is raised: another process has stored these records. ``fields`` are others of the manifest.
        """
        held = manifests.read(self.directory)
        if held.version != self.manifest.version:
            raise TimelineError(f"another process has written the data set {held.name}: open it again")
        offsets = {topic: dict(partitions) for topic, partitions in held.offsets.items()}
        for topic, partitions in (before or {}).items():
            for partition, offset in partitions.items():
                stored = offsets.get(topic, {}).get(partition)
                if stored is not None and stored != offset:
                    raise TimelineError(
                        f"the data set {held.name} has the records of {topic}-{partition} up to offset {stored}, "
                        f"and the new ones begin at {offset}"
                    )
        for topic, partitions in (after or {}).items():
            offsets.setdefault(topic, {}).update(partitions)
        changed = held.changed(add=add, remove=remove, **{"offsets": offsets} | fields)
        for file in remove:
            # The time from which on the file is kept for queries.
            os.utime(self.directory / file, (self._clock.wall_ms() / 1000,) * 2)
        manifests.write(self.directory, changed, self._filesystem)
        self.manifest = changed
        self._uncommitted -= {segment.file for segment in add}
        return changed

    def discard(self, segments: Iterable[Segment]) -> None:
        """Delete files that were written and will not be committed."""
        for segment in segments:
            remove_if_present(self.directory / segment.file, self._filesystem)
            self._uncommitted.discard(segment.file)

    def delete_replaced(self, keep_s: float = KEEP_REPLACED_S) -> int:
        """Delete files that a crash has left, and replaced ones that queries no longer need. Returns their number."""
        listed = {segment.file for segment in self.manifest.segments} | self._uncommitted
        limit = self._clock.wall_ms() / 1000 - keep_s
        deleted = 0
        for path in self.directory.glob("*.parquet"):
            if path.name not in listed and path.stat().st_mtime <= limit:
                log.info("deleting %s, which the manifest does not list", path)
                remove_if_present(path, self._filesystem)
                deleted += 1
        return deleted

    def _sync(self, path: Path) -> int:
        """Bring a file to the disk, and return its size."""
        try:
            descriptor = self._filesystem.open(path)
            try:
                self._filesystem.sync_data(descriptor)
                return os.fstat(descriptor).st_size
            finally:
                self._filesystem.close(descriptor)
        except OSError as error:
            raise DiskError("write the file to the disk", error, path) from error

    def _sync_names(self) -> None:
        try:
            self._filesystem.sync_directory(self.directory)
        except OSError as error:
            raise DiskError("write the folder to the disk", error, self.directory) from error


def checked_name(name: str) -> str:
    """``name``, if a data set can be called that."""
    if not _NAME.fullmatch(name):
        raise TimelineError(
            f"{name!r} cannot be the name of a data set: it is the name of a folder, so it has at most 200 characters, "
            "no slashes, and does not begin with a point"
        )
    return name


def _lock_patiently(directory: Path) -> DirectoryLock:
    """The lock for writing. :func:`is_written` of any process may hold it for a moment."""
    for _ in range(_LOCK_TRIES):
        try:
            return DirectoryLock(directory)
        except DirectoryInUseError:
            time.sleep(_LOCK_AGAIN_S)
    return DirectoryLock(directory)


def is_written(directory: Path) -> bool:
    """Whether a process has the data set open for writing."""
    try:
        DirectoryLock(directory).close()
    except DirectoryInUseError:
        return True
    return False


def delete(home: Path, name: str) -> None:
    """Delete a data set with all its rows. Raises FileNotFoundError, or DirectoryInUseError while it is written."""
    directory = home / checked_name(name)
    manifests.read(directory)
    with DirectoryLock(directory):
        # Without its manifest it is not a data set any more, whatever happens to the rest.
        (directory / manifests.FILE).unlink()
        shutil.rmtree(directory)
