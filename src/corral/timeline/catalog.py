"""The data sets in a folder, as queries see them."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from corral.timeline import manifest as manifests
from corral.timeline.columns import Merge, quote, stored_types, text
from corral.timeline.errors import TimelineError
from corral.timeline.manifest import Manifest, Segment
from corral.timeline.sketch_format import find_conflict


class UnknownDataSetError(TimelineError):
    """There is no data set of this name."""


class Catalog:
    """Reads the manifests of all data sets below ``home``, and reads them again when they have changed.

    It can be used by several threads. Writers need not be in this process.
    """

    def __init__(self, home: Path) -> None:
        self.home = home
        self._read: dict[str, tuple[tuple[int, int, int], Manifest]] = {}

    def names(self) -> list[str]:
        """The names of the data sets, in order."""
        return sorted(path.parent.name for path in self.home.glob(f"*/{manifests.FILE}"))

    def manifest(self, name: str) -> Manifest:
        """The data set as it is now. Raises UnknownDataSetError and StorageError."""
        if name in ("", ".", "..") or "/" in name or "\0" in name:
            raise UnknownDataSetError(f"there is no data set {name!r}")
        directory = self.home / name
        try:
            status = (directory / manifests.FILE).stat()
            # The file is replaced, never changed.
            identity = (status.st_ino, status.st_mtime_ns, status.st_size)
            known = self._read.get(name)
            if known is not None and known[0] == identity:
                return known[1]
            manifest = manifests.read(directory)
        except (FileNotFoundError, NotADirectoryError):
            self._read.pop(name, None)
            raise UnknownDataSetError(f"there is no data set {name!r}") from None
        self._read[name] = (identity, manifest)
        return manifest

    def rows(self, manifest: Manifest, start_ms: int | None = None, end_ms: int | None = None) -> str:
        """A SELECT in DuckDB's SQL that reads the files with rows of an interval, the end not included.

        It has all columns of :func:`~corral.timeline.columns.stored_types`, also if there are no rows. The
        first and the last file may have rows outside of the interval.
        """
        segments = [
            segment
            for segment in manifest.segments
            if (end_ms is None or segment.start_ms < end_ms) and (start_ms is None or segment.end_ms > start_ms)
        ]
        selected = {name: quote(name) for name in stored_types(manifest.columns)}
        conflict = find_conflict(manifest)
        for column in manifest.columns:
            selected[column.name] = column.read()
            if conflict is not None and column.merge is Merge.STATE:
                # Only queries that use the sketch fail.
                name = quote(column.name)
                selected[column.name] = f"CASE WHEN {name} IS NULL THEN {name} ELSE error({text(conflict)}) END"
        columns = ", ".join(f"{sql} AS {quote(name)}" for name, sql in selected.items())
        return f"SELECT {columns} FROM ({select_rows(self.home / manifest.name, manifest, segments)})"


def select_rows(directory: Path, manifest: Manifest, segments: Iterable[Segment]) -> str:
    """A SELECT that reads some files of a data set. It has all columns in their stored types, even new ones."""
    types = stored_types(manifest.columns)
    empty = ", ".join(f"NULL::{kind} AS {quote(name)}" for name, kind in types.items())
    files = ", ".join(text(str(directory / segment.file)) for segment in segments)
    if not files:
        return f"SELECT {empty} WHERE false"
    return (
        f"SELECT {', '.join(map(quote, types))} FROM (SELECT {empty} WHERE false UNION ALL BY NAME "
        f"SELECT * FROM read_parquet([{files}], union_by_name = true, hive_partitioning = false))"
    )
