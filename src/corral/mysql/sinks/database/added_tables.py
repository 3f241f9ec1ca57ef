"""Tables that the target lacks: the task's settings have changed, or somebody has dropped them to copy them again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.mysql.source.privileges import is_denied

if TYPE_CHECKING:
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.sinks.database.target import Target
    from corral.mysql.source.database import Source


class AddedTables:
    """Looks for them once after the start of a run, and whenever the log has rows of one."""

    def __init__(self, source: Source, target: Target, selection: Selection) -> None:
        self._source = source
        self._target = target
        self._selection = selection
        self._has_looked = False
        self._tables: list[TableName] = []
        self._end: Position | None = None
        """Before this position, the log may still tell that a table is created or has another name."""

    def expect(self, name: TableName) -> bool:
        """Note that the log has rows of a table that the target lacks.

        Returns True if the user may not read it. The caller must then store it, because no later run would find it.
        """
        if name in self._tables:
            return False
        if is_denied(self._source, name):
            return True
        self._tables.append(name)
        return False

    def found(self, position: Position) -> list[TableName]:
        """The tables to copy. The log has been applied up to ``position``, and no table is being copied."""
        if not self._has_looked:
            self._has_looked = True
            self._tables = list(dict.fromkeys((*self._source.tables(self._selection), *self._tables)))
            self._end = self._source.position()
        if not self._tables or (self._end is not None and position.place < self._end.place):
            return []
        tables, self._tables, self._end = self._tables, [], None
        targets = {name: self._selection.target(name) for name in tables}
        existing = self._target.existing(targets.values())
        return [name for name, target in targets.items() if target not in existing]
