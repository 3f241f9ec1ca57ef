"""The declarations that tables had before the task's position, so that a rewind repeats records with their schemas."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.mysql.binlog.positions import FILE_AND_OFFSET, Position
from corral.mysql.schema.declarations import Declaration

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.schema.selection import TableName
    from corral.mysql.sinks.avro.source_defaults import Declarations

_BYTES_MAX: Final = 200_000
"""For the history of one table, which is one record. A broker takes up to 1 MB by default."""


class End(NamedTuple):
    """Where declarations stopped being known to hold. One of the fields is set."""

    transaction: str = ""
    """The id of the DDL that has changed them."""
    position: str = ""
    """The JSON of the position after which the task may have missed DDL."""

    def is_ahead_of(self, start: Position, *, is_mariadb: bool) -> bool:
        """Whether the declarations still held at a position. False if the two cannot be compared."""
        if self.position:
            end = Position.from_json(self.position)
            if end.has_gtids and start.has_gtids:
                return end.has(start.gtids, is_mariadb=is_mariadb)
            return bool(start.file) and start.server == end.server and start.place <= end.place
        is_comparable = bool(start.file) if FILE_AND_OFFSET.fullmatch(self.transaction) else start.has_gtids
        return is_comparable and not start.has(self.transaction, is_mariadb=is_mariadb)


class DeclarationHistory:
    """For each table a list of an :class:`End` and the declarations before it, the oldest first."""

    def __init__(self, versions: dict[TableName, list[Any]], store: Callable[[TableName, list[Any]], None]) -> None:
        """``versions`` has what ``store`` was given in earlier runs, after its way through JSON."""
        self._versions = versions
        self._store = store

    def add(self, name: TableName, columns: Declarations | None, end: End) -> None:
        """Keep the declarations of a table that are about to change; None if it had none."""
        versions = self._versions.get(name, [])
        # One statement can change a table in several steps.
        if versions and End(*versions[-1][0]) == end:
            return
        versions = [*versions, (end, columns)]
        while len(json.dumps(versions)) > _BYTES_MAX:
            del versions[0]
        self._set(name, versions)

    def rewind(self, start: Position, *, is_mariadb: bool) -> dict[TableName, Declarations | None]:
        """Remove all that follows a position. Returns the declarations there, of the tables that have changed since."""
        found: dict[TableName, Declarations | None] = {}
        for name, versions in list(self._versions.items()):
            for index, (end, columns) in enumerate(versions):
                if End(*end).is_ahead_of(start, is_mariadb=is_mariadb):
                    found[name] = columns and {column: Declaration(*each) for column, each in columns.items()}
                    self._set(name, versions[:index])
                    break
        return found

    def keep_only(self, is_kept: Callable[[TableName], bool]) -> None:
        """Delete the history of the other tables."""
        for name in [name for name, versions in self._versions.items() if versions and not is_kept(name)]:
            self._set(name, [])

    def _set(self, name: TableName, versions: list[Any]) -> None:
        self._versions[name] = versions
        self._store(name, versions)
