"""Where transactions end."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.mysql.binlog.events import Commit, Heartbeat, Query, Rotation, TransactionStart, XaPrepare
from corral.mysql.binlog.gtids import parse_position
from corral.mysql.binlog.positions import Position

if TYPE_CHECKING:
    from corral.mysql.binlog.events import Event
    from corral.mysql.servers import Server

_BEGINNINGS: Final = (b"BEGIN", b"XA START", b"XA BEGIN")
_ENDS: Final = (b"COMMIT", b"ROLLBACK")


class Tracker:
    """Follows the events of a source, and knows the position after each transaction."""

    def __init__(self, start: Position, server: Server) -> None:
        self._is_mariadb = server.is_mariadb
        self._server = server.identity
        self._gtids = parse_position(start.gtids, is_mariadb=server.is_mariadb)
        self._file, self._offset = start.file, start.offset
        self._gtid: str | None = None
        self._stands_alone = False
        self.is_in_transaction = False
        """Whether a transaction has begun that has not ended."""

    @property
    def position(self) -> Position:
        """The end of the last event that was followed. Valid between transactions."""
        return Position(self._file, self._offset, str(self._gtids), self._server)

    @property
    def file(self) -> str:
        """The file that the source reads from."""
        return self._file

    @property
    def gtid(self) -> str | None:
        """The id of the transaction that has begun last."""
        return self._gtid

    def follow(self, event: Event) -> bool:
        """Note an event. Returns whether it ends a transaction."""
        if isinstance(event, Rotation):
            self._file, self._offset = event.file, event.position
            return False
        if isinstance(event, Heartbeat):
            if not self.is_in_transaction and event.file:
                self._file, self._offset = event.file, event.position
            return False
        if event.header.position:
            self._offset = event.header.position
        if isinstance(event, TransactionStart):
            self._gtid = event.gtid
            self._stands_alone = event.stands_alone
            # MySQL says BEGIN afterwards.
            self.is_in_transaction = self._is_mariadb and not event.stands_alone
            return False
        if isinstance(event, Query):
            word = event.text[:8].upper()
            if not self.is_in_transaction and word.startswith(_BEGINNINGS) and not self._stands_alone:
                self.is_in_transaction = True
                return False
            return self._end() if not self.is_in_transaction or event.text.upper() in _ENDS else False
        return self._end() if isinstance(event, Commit | XaPrepare) else False

    def _end(self) -> bool:
        self.is_in_transaction = False
        if self._gtid is not None:
            self._gtids.add(self._gtid)
        return True
