"""Temporary tables in the binlog. In its session, one hides the real table with the same name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.mysql.schema.changes import Action
from corral.mysql.servers import quoted

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.binlog.events import Query
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import TableName

_USES_TEMPORARY: Final = 0x4
"""The flag of a statement that may have used a temporary table. A procedure keeps it for its later statements."""


class TemporaryTables:
    """Only sessions without binlog_format=ROW log them."""

    def __init__(self, stored: Sequence[str], *, is_mariadb: bool) -> None:
        self.stored = stored
        """What a checkpoint must keep: the server, the session and the name of each."""
        self._is_mariadb = is_mariadb

    def has(self, name: TableName, event: Query) -> bool:
        """Whether a name stands for a temporary table in a statement."""
        return bool(event.header.flags & _USES_TEMPORARY) and _key(name, event) in self.stored

    def follow(self, statement: Statement, event: Query) -> bool:
        """Note what a statement does to temporary tables. Returns whether it has changed only those."""
        names = [each.name for each in statement.mentions]
        if statement.is_temporary:
            is_drop = statement.action is Action.DROP_TABLE
            self._replace(names if is_drop else [], [] if is_drop else names[:1], event)
            return False
        if statement.action is Action.RENAME_TABLE:
            # Only MariaDB's RENAME TABLE sees temporary tables, and it has no flag.
            moves = statement.moves if self._is_mariadb else {}
            moves = {old: new for old, new in moves.items() if _key(old, event) in self.stored}
            self._replace(list(moves), list(moves.values()), event)
            statement.tables = _without(statement.tables, set(moves))
            return not statement.tables
        if statement.action in (Action.ALTER_TABLE, Action.TRUNCATE_TABLE) and self.has(names[0], event):
            self._replace(list(statement.moves), list(statement.moves.values()), event)
            return True
        return False

    def _replace(self, old: list[TableName], new: list[TableName], event: Query) -> None:
        kept = set(self.stored).difference(_key(name, event) for name in old)
        self.stored = sorted(kept.union(_key(name, event) for name in new))


def _key(name: TableName, event: Query) -> str:
    return f"{event.header.server_id}/{event.thread}/{quoted(*name)}"


def _without(renames: list[TableName], temporary: set[TableName]) -> list[TableName]:
    """The old and new names of a RENAME TABLE, without those of temporary tables."""
    real: list[TableName] = []
    for old, new in zip(renames[::2], renames[1::2], strict=True):
        if old in temporary:
            temporary = temporary - {old} | {new}
        else:
            real += [old, new]
    return real
