"""Keeps a datasource small: merges its files, and removes those that are too old."""

from __future__ import annotations

import logging
import math
import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final

import duckdb

from corral.system.settings.redaction import redact_text
from corral.timeline.errors import ConflictError
from corral.timeline.rollup.grouping import merge_rows

if TYPE_CHECKING:
    from collections.abc import Container, Sequence
    from threading import Event

    from corral.timeline.manifest import Segment
    from corral.timeline.specification.model import Specification
    from corral.timeline.writer import Writer

log = logging.getLogger("corral.timeline")

_READ_FAILURE: Final = re.compile(r"\bOSError: (.*)")
_QUIET_MS: Final = 600_000
"""An interval of time is complete when it got no row for this long."""
_ALIKE: Final = 8
"""This many files of similar size are merged into one. So each row is written again only a few times."""
_SMALLEST: Final = 64 << 10
_LARGEST: Final = 256 << 20
"""Larger files are not merged, because queries would not become faster."""


class Upkeep:
    """Maintains a datasource, whichever process has written its files."""

    def __init__(self, data_set: Writer, given: Specification, stopped: Event) -> None:
        self._data_set = data_set
        self._given = given
        self._stopped = stopped
        self._known = set(data_set.manifest.segments)
        self._written_ms: dict[int, int] = {}
        """When an interval of time, by its start, last got rows."""

    def run(self, connection: duckdb.DuckDBPyConnection, now_ms: int, *, is_last: bool = False) -> None:
        """``is_last`` says that no more rows will come, so all past intervals are complete."""
        data_set = self._data_set
        data_set.refresh()
        self._written_ms = {start: at for start, at in self._written_ms.items() if now_ms - at <= _QUIET_MS}
        self._written_ms |= {each.start_ms: now_ms for each in data_set.manifest.segments if each not in self._known}
        try:
            remove_old(data_set, self._given, now_ms)
            segments = data_set.manifest.segments
            quiet = {
                segment.start_ms
                for segment in segments
                if (is_last and segment.end_ms <= now_ms) or segment.start_ms not in self._written_ms
            }
            for group in choose_files(segments, quiet):
                if self._stopped.is_set():
                    break
                merge_files(data_set, connection, group, self._given)
        except ConflictError as error:
            log.info("files are merged later: %s", error)
        except duckdb.Error as error:
            # DuckDB passes on a failure of the object store only as text.
            failure = _READ_FAILURE.search(str(error))
            if failure is None:
                raise
            log.warning("%s: files are merged later: %s", self._given.name, redact_text(failure[1]))
        self._known = set(data_set.manifest.segments)
        data_set.delete_replaced()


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
    data_set: Writer, connection: duckdb.DuckDBPyConnection, group: Sequence[Segment], given: Specification
) -> None:
    """Replace files of one interval by one."""
    columns = data_set.manifest.columns
    rows = data_set.select(connection, group)
    # Single records stream from the old files to the new one.
    kind = "TABLE" if given.is_rolled_up else "VIEW"
    connection.execute(f"CREATE OR REPLACE {kind} small_files AS {rows}")
    try:
        merge_rows(connection, "small_files", columns, given)
        written = data_set.write(
            connection, "small_files", unit=given.unit, columns=columns, is_sorted=given.is_rolled_up
        )
        data_set.commit(add=written, remove=[segment.file for segment in group])
    finally:
        connection.execute(f"DROP {kind} small_files")


def remove_old(data_set: Writer, given: Specification, now_ms: int) -> int:
    """Remove the files whose rows are all older than the retention. Returns their number."""
    limit_ms = given.retained_from(now_ms)
    if limit_ms is None:
        return 0
    old = [segment.file for segment in data_set.manifest.segments if segment.end_ms <= limit_ms]
    if old:
        data_set.commit(remove=old)
    return len(old)
