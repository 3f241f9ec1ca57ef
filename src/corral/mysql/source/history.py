"""Tables of MariaDB that keep their old rows (``WITH SYSTEM VERSIONING``).

The log has the old rows as well: an update also inserts the row as it was, and a delete only says until when the row
was valid. A target that keeps old rows does so by itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.mysql.binlog.events import Rows
    from corral.mysql.binlog.rows import Row

_NEVER: Final = frozenset({"2038-01-19 03:14:07.999999", "2106-02-07 06:28:15.999999", 2**64 - 1})
"""The end of a row that is valid now. It depends on the version, and on whether times or transactions are stored."""


def without_history(event: Rows, end: str) -> Iterator[Rows]:
    """The changes of the rows that are valid now. ``end`` is the column that says until when a row is valid."""
    table = event.table
    index = next(number for number, column in enumerate(table.columns) if column.name == end)
    if table.primary_key and index in table.primary_key:
        # Of the rows that are valid now, the other columns are enough.
        table.primary_key = tuple(each for each in table.primary_key if each != index)

    def current(row: Row | None) -> Row | None:
        return row if row is not None and row[index] in _NEVER else None

    return event.with_images((current(before), current(after)) for before, after in event.images)
