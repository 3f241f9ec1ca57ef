"""Temporary tables in the binlog. In its session, one hides the real table with the same name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import pymysql
from pymysql.constants import ER

from corral.mysql.schema.changes import Action
from corral.mysql.servers import quoted
from corral.mysql.source.later_changes import LaterTables

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.binlog.events import Format, Query
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.source.database import Source

_USES_TEMPORARY: Final = 0x4
"""The flag of a statement that may have used a temporary table. A procedure keeps it for its later statements."""
_OF_PRIMARY: Final = "*"
"""The entry for the sessions of the source's own primary, whose numbers are unknown."""


class TemporaryTables:
    """Only sessions without binlog_format=ROW log them. MariaDB logs their RENAME TABLE in all sessions."""

    def __init__(self, source: Source, selection: Selection, stored: Sequence[str]) -> None:
        self.stored = stored
        """What a checkpoint must keep: ``SERVER/SESSION/NAME`` for each table, and ``SERVER/..SESSION`` for the
        sessions whose tables are unknown."""
        self._source = source
        self._selection = selection
        self._later = LaterTables(source)

    def begin(self) -> None:
        """Call this at a first position or a rewind. The sessions up to now may have made tables before it."""
        names = "'Connections', 'Slave_open_temp_tables', 'Replica_open_temp_tables'"
        status = dict(self._source.query(f"SHOW GLOBAL STATUS WHERE variable_name IN ({names})"))
        self.stored = [f"{self._source.variable('server_id')}/..{int(status.pop(b'Connections'))}"]
        if any(map(int, status.values())):
            self.stored = [*self.stored, _OF_PRIMARY]

    def follow_format(self, event: Format) -> None:
        """After a start, a server uses the numbers of its sessions again. A crash logs no DROP."""
        if event.is_first_after_start:
            self.stored = [key for key in self.stored if not key.startswith(f"{event.header.server_id}/")]

    def has(self, name: TableName, event: Query) -> bool:
        """Whether a name stands for a temporary table in a statement."""
        return bool(event.header.flags & _USES_TEMPORARY) and _key(name, event) in self.stored

    def follow(self, statement: Statement, event: Query, position: Position) -> bool:
        """Note what a statement does to temporary tables. Returns whether it has changed only those.

        Sets ``is_doubtful`` of the statement if the log does not tell.
        """
        names = [each.name for each in statement.mentions if not each.is_reference and not each.is_sequence]
        if statement.is_temporary:
            is_drop = statement.action is Action.DROP_TABLE
            self._replace(names if is_drop else [], [] if is_drop else names[:1], event)
        elif statement.action is Action.RENAME_TABLE and self._source.server.is_mariadb:
            # Only MariaDB's RENAME TABLE sees temporary tables. It has no flag that would confirm an entry.
            moves = {old: new for old, new in statement.moves.items() if _key(old, event) in self.stored}
            self._replace(list(moves), list(moves.values()), event)
            statement.is_doubtful = bool(moves) or any(
                self._is_untouched(name, event) or self._contradicts(name, statement, position)
                for name in filter(self._selection.has, statement.tables)
            )
        elif statement.action in (Action.ALTER_TABLE, Action.TRUNCATE_TABLE):
            if self.has(names[0], event):
                self._replace(list(statement.moves), list(statement.moves.values()), event)
                return True
            statement.is_doubtful = self._may_use_unknown(event)
        elif statement.action is Action.CREATE_TABLE and names[1:]:
            statement.is_doubtful = self._may_use_unknown(event)
        return False

    def _may_use_unknown(self, event: Query) -> bool:
        if not event.header.flags & _USES_TEMPORARY:
            return False
        start = f"{event.header.server_id}/.."
        last = next((int(key.removeprefix(start)) for key in self.stored if key.startswith(start)), None)
        if last is not None:
            return event.thread <= last
        return _OF_PRIMARY in self.stored and str(event.header.server_id) != self._source.variable("server_id")

    def _is_untouched(self, name: TableName, event: Query) -> bool:
        """Whether a real table had this name before a rename, and still has it. A rename sets the time of InnoDB's."""
        # The clock of the file system can be a little behind.
        is_older = 0 < self._source.defined_at_s(name) < event.header.timestamp - 1
        return is_older and self._source.engine(name) == "InnoDB"

    def _contradicts(self, name: TableName, rename: Statement, position: Position) -> bool:
        """Whether the source has a name that a real rename would have freed, or lacks one that it would have taken."""
        # Old and new names take turns, so the last name is a new one.
        is_expected = rename.tables[::-1].index(name) % 2 == 0
        schema = self._source.schema(name)
        if is_expected:
            return schema is None and not self._is_denied(name) and not self._later.may_remove(name, position)
        # A view often takes the old name of a table.
        return schema is not None and schema.is_table and not self._later.may_create(name, position)

    def _is_denied(self, name: TableName) -> bool:
        """Whether the user would not see a table with this name. A grant does not follow a rename."""
        try:
            self._source.query(f"SELECT 1 FROM {quoted(*name)} LIMIT 0")
        except pymysql.MySQLError as error:
            if error.args[0] not in (ER.TABLEACCESS_DENIED_ERROR, ER.NO_SUCH_TABLE, ER.BAD_DB_ERROR, ER.VIEW_INVALID):
                raise
            return bool(error.args[0] == ER.TABLEACCESS_DENIED_ERROR)
        return False

    def _replace(self, old: list[TableName], new: list[TableName], event: Query) -> None:
        kept = set(self.stored).difference(_key(name, event) for name in old)
        self.stored = sorted(kept.union(_key(name, event) for name in new))


def _key(name: TableName, event: Query) -> str:
    return f"{event.header.server_id}/{event.thread}/{quoted(*name)}"
