"""The first copy of tables as records: one for each row that was there before the task.

It reads pieces as ``first_copy`` does. A row that the log has changed since is left out, because its record has been
written already.
"""

from __future__ import annotations

import logging
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from corral.mysql.binlog.events import Change, Header, Rows
from corral.mysql.sinks.database.checkpoints import CopyState, TableCopy
from corral.mysql.source.chunks import Piece, PieceReader

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.changes import Statement
    from corral.mysql.schema.selection import Selection, TableName
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.source.database import Source, TableReader

__all__ = ["RecordCopy"]

log = logging.getLogger("corral.replicator")


def _is_read_in_pieces(schema: TableSchema) -> bool:
    """Pieces can repeat a row that the log has, which consumers recognise only by the key of its record."""
    return bool(schema.key and schema.record_key)


class RecordCopy:
    """Copies tables, one after the other. Call :meth:`advance` between transactions."""

    def __init__(
        self,
        source: Source,
        selection: Selection,
        copies: dict[TableName, TableCopy],
        write: Callable[[Rows], None],
    ) -> None:
        """``copies`` are the tables that are not complete, and ``write`` makes records from rows."""
        self._source = source
        self._selection = selection
        self.copies = copies
        self._write = write
        self._pieces = PieceReader(source, with_generated=True)
        self._name: TableName | None = None
        """The table of which a piece was read."""
        self._piece: Piece | None = None
        self._others: Iterator[list[tuple[Any, ...]]] | None = None
        """The rows after the piece, of a table without a key."""
        self._record_key: tuple[str, ...] = ()
        self.copied_rows = 0

    def covers(self, name: TableName) -> bool:
        """Whether a change is part of a snapshot that is still to come, so that its record would repeat the row."""
        if name not in self.copies:
            return False
        if name == self._name and self._piece is not None:
            return self._others is not None
        schema = self._source.cached_schema(name)
        return schema is not None and not _is_read_in_pieces(schema)

    def note(self, event: Rows, name: TableName) -> None:
        """Note changed rows: what was read of them may be old."""
        piece = self._piece
        if piece is None or name != self._name or not piece.reader.table.primary_key:
            return
        names = [column.name for column in event.table.columns]
        columns = piece.reader.table.columns
        indexes = [names.index(columns[index].name) for index in piece.reader.table.primary_key]
        for images in event.images:
            piece.changed.update(tuple(row[index] for index in indexes) for row in images if row is not None)

    def note_schema_change(self, statement: Statement) -> None:
        """Begin tables again that change while they are copied, and copy those that a rename brings in."""
        names, moves = statement.tables, statement.moves
        if not any(name in self.copies for name in names):
            # A table that replaces a copied one is the result of an online schema change, and has the same rows.
            names = [new for old, new in moves.items() if not self._selection.has(old) and new not in moves]
        if self._name in names:
            self._piece = self._others = None
        for name in names:
            if self._selection.has(name):
                self.copies[name] = TableCopy()

    def is_due(self, position: Position) -> bool:
        """Whether :meth:`advance` must be called before the log is read any further."""
        return self._piece is not None and position.place >= self._piece.end.place

    def advance(self, position: Position) -> bool:
        """Write the rows that were read, or read others. Returns whether there may be more to do at once."""
        if self._piece is not None:
            if not self.is_due(position):
                return False
            self._write_piece(self._piece)
            self._piece = None
            return True
        name = next(iter(self.copies), None)
        if name is None or not self._source.shows_all_before(position):
            return False
        schema = self._source.schema(name)
        if schema is None or not schema.is_table:
            # It was dropped, or has a new name, of which the log tells.
            del self.copies[name]
            return True
        self._read(name, schema)
        return True

    def _read(self, name: TableName, schema: TableSchema) -> None:
        self._name = name
        self._record_key = schema.record_key
        if _is_read_in_pieces(schema):
            self._piece = self._pieces.read(schema, self.copies[name].rest)
            return
        end, reader, self._others = self._source.read_whole(schema, with_generated=True)
        self._piece = Piece(reader, [], end, is_last=True)

    def _write_piece(self, piece: Piece) -> None:
        name = self._name
        assert name is not None
        key = piece.reader.table.primary_key or ()
        rows = [row for row in piece.rows if tuple(row[index] for index in key) not in piece.changed]
        self._write_rows(piece.reader, rows, piece.end)
        for others in self._others or ():
            self._write_rows(piece.reader, others, piece.end)
        self._others = None
        copied = self.copies[name].copied + len(piece.rows)
        if piece.is_last:
            log.info("%s is copied", name)
            del self.copies[name]
        else:
            self.copies[name] = TableCopy(CopyState.COPYING, piece.reader.rest_after(piece.rows[-1]), copied)

    def _write_rows(self, reader: TableReader, rows: list[tuple[Any, ...]], end: Position) -> None:
        if not rows:
            return
        self.copied_rows += len(rows)
        names = [column.name for column in reader.table.columns]
        table = replace(reader.table, primary_key=tuple(map(names.index, self._record_key)) or None)
        self._write(Rows(Header(int(time.time()), 0, 0, 0, end.offset, 0), Change.INSERT, table, rows, b""))
