"""What a data set consists of: one small file that changes at once, after all that it names is on the disk.

The offsets in it say which records are in the segments it names. So a crash neither loses nor repeats a record.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, NamedTuple, Self

from corral.system.disk.filesystem import REAL, FileSystem, replace_file
from corral.system.errors import StorageError
from corral.system.settings.redaction import redact_tree
from corral.timeline.columns import Column, ColumnType, Merge
from corral.timeline.expressions.periods import Interval

FILE: Final = "manifest.json"
FORMAT: Final = 1


class Segment(NamedTuple):
    """A Parquet file with the rows of one interval, in milliseconds since 1970. Several may have the same interval."""

    file: str
    start_ms: int
    end_ms: int
    rows: int
    size: int


@dataclass(frozen=True)
class Manifest:
    """The state of a data set after one commit."""

    name: str
    columns: tuple[Column, ...]
    segments: tuple[Segment, ...] = ()
    offsets: Mapping[str, Mapping[int, int]] = field(default_factory=dict)
    """For each topic and partition, the offset of the next record to read."""
    counters: Mapping[str, int] = field(default_factory=dict)
    """Rows that were processed, thrown away or could not be parsed, under Druid's names."""
    specification: Mapping[str, Any] = field(default_factory=dict)
    """As it was submitted."""
    version: int = 0
    """Goes up by one with each commit."""

    def times(self, start_ms: int | None = None, end_ms: int | None = None) -> Interval | None:
        """The interval of the rows between two times, if there can be any."""
        if not self.segments:
            return None
        first = min(segment.start_ms for segment in self.segments)
        last = max(segment.end_ms for segment in self.segments)
        first = first if start_ms is None else max(first, start_ms)
        last = last if end_ms is None else min(last, end_ms)
        return Interval(first, last) if first < last else None

    def changed(
        self,
        *,
        add: Sequence[Segment] = (),
        remove: Sequence[str] = (),
        **fields: Any,
    ) -> Self:
        """The next version: other segments, and any other fields."""
        kept = [segment for segment in self.segments if segment.file not in remove]
        segments = tuple(sorted([*kept, *add], key=lambda segment: (segment.start_ms, segment.file)))
        return replace(self, segments=segments, version=self.version + 1, **fields)


def write(directory: Path, manifest: Manifest, filesystem: FileSystem = REAL) -> None:
    """Replace the manifest of a data set. Raises StorageError; then the old one holds."""
    content = {
        "format": FORMAT,
        "name": manifest.name,
        "version": manifest.version,
        "columns": [
            {"name": column.name, "type": column.type} | ({"merge": column.merge} if column.merge else {})
            for column in manifest.columns
        ],
        "offsets": manifest.offsets,
        "counters": manifest.counters,
        "specification": manifest.specification,
        "segments": [segment._asdict() for segment in manifest.segments],
    }
    replace_file(directory / FILE, json.dumps(content, indent=1).encode(), filesystem)


def read(directory: Path) -> Manifest:
    """The manifest of a data set. Raises StorageError, and FileNotFoundError if there is none."""
    path = directory / FILE
    data = path.read_bytes()
    try:
        content = json.loads(data)
        if content["format"] != FORMAT:
            raise StorageError(f"format {content['format']} is of another version of Corral", path)
        return Manifest(
            name=content["name"],
            columns=tuple(
                Column(each["name"], ColumnType(each["type"]), Merge(each["merge"]) if "merge" in each else None)
                for each in content["columns"]
            ),
            segments=tuple(Segment(**each) for each in content["segments"]),
            offsets={
                topic: {int(partition): offset for partition, offset in partitions.items()}
                for topic, partitions in content["offsets"].items()
            },
            counters=content["counters"],
            # Earlier versions stored some passwords of registries here.
            specification=redact_tree(content["specification"]),
            version=content["version"],
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise StorageError(f"not a manifest: {error!r}", path) from error
