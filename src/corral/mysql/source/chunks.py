"""Reading a table in pieces, in the order of its key, while it changes."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.source.database import Source, TableReader

__all__ = ["Piece", "PieceReader"]

_FIRST_ROWS: Final = 200
_MIN_ROWS: Final = 10
_MAX_ROWS: Final = 20_000
_PIECE_BYTES: Final = 512 * 1024
"""About the size of a piece; the number of rows follows from the piece before. One of the target's writers can take it.
So the next piece is read while this one is inserted."""


@dataclass(slots=True)
class Piece:
    """Rows that were read, and wait until the log has been applied up to ``end``."""

    reader: TableReader
    rows: list[tuple[Any, ...]]
    end: Position
    is_last: bool
    changed: set[tuple[Any, ...]] = field(default_factory=set)
    """The keys of rows that the log has changed meanwhile. What was read of them may be old."""


class PieceReader:
    """Reads pieces that are neither too small nor too large."""

    def __init__(self, source: Source, *, with_generated: bool = False) -> None:
        self._source = source
        self._with_generated = with_generated
        self._limit = _FIRST_ROWS
        self._schema: TableSchema | None = None
        self._reader: TableReader | None = None

    def read(self, schema: TableSchema, rest: str | None) -> Piece:
        """The next rows of those that fulfil the condition ``rest``."""
        if self._reader is None or schema != self._schema:
            self._schema = schema
            self._reader = self._source.reader(schema, with_generated=self._with_generated)
        rows = self._reader.read(rest, self._limit)
        piece = Piece(self._reader, rows, self._source.position(), is_last=len(rows) < self._limit)
        size = sum(len(value) if isinstance(value, bytes | str) else 8 for row in rows[::10] for value in row) * 10
        self._limit = max(_MIN_ROWS, min(_MAX_ROWS, len(rows) * _PIECE_BYTES // max(size, 1)))
        return piece

    def shrink(self) -> None:
        """Read less at once, so that others have less time to change something."""
        self._limit = max(_MIN_ROWS, self._limit // 4)
