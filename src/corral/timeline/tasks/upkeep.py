"""Keeps a data set small: merges its files, and removes those that are too old."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from corral.timeline.catalog import select_rows
from corral.timeline.rollup.grouping import merge_rows

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    import duckdb

    from corral.timeline.manifest import Segment
    from corral.timeline.specification.model import Specification
    from corral.timeline.storage import DataSet

_ALIKE: Final = 8
"""This many files of similar size are merged into one. So each row is written again only a few times."""
_SMALLEST: Final = 64 << 10
_LARGEST: Final = 256 << 20
"""Larger files are not merged, because queries would not become faster."""


def choose_files(segments: Sequence[Segment], quiet: Container[int]) -> list[list[Segment]]:
    """The groups of files to merge. All of an interval are merged when it is ``quiet``: nothing is added any more.

    ``quiet`` has the starts of intervals.
    """
    groups: dict[tuple[int, int], list[Segment]] = defaultdict(list)
    for segment in segments:
        if segment.size < _LARGEST:
            level = int(math.log(max(segment.size, _SMALLEST) / _SMALLEST, _ALIKE))
            groups[segment.start_ms, -1 if segment.start_ms in quiet else level].append(segment)
    return [group for (_, level), group in groups.items() if len(group) >= (2 if level < 0 else _ALIKE)]


def merge_files(
    data_set: DataSet, connection: duckdb.DuckDBPyConnection, group: Sequence[Segment], given: Specification
) -> None:
    """Replace files of one interval by one."""
    columns = data_set.manifest.columns
    rows = select_rows(data_set.directory, data_set.manifest, group)
    connection.execute(f"CREATE OR REPLACE TABLE small_files AS {rows}")
    try:
        merge_rows(connection, "small_files", columns, given)
        written = data_set.write(connection, "small_files", unit=given.unit)
        data_set.commit(add=written, remove=[segment.file for segment in group])
    finally:
        connection.execute("DROP TABLE small_files")


def remove_old(data_set: DataSet, given: Specification, now_ms: int) -> int:
    """Remove the files whose rows are all older than the retention. Returns their number."""
    if given.retention is None:
        return 0
    limit_ms = given.retention.after(now_ms, times=-1)
    old = [segment.file for segment in data_set.manifest.segments if segment.end_ms <= limit_ms]
    if old:
        data_set.commit(remove=old)
    return len(old)
