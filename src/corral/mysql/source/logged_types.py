"""Which type a column had at a row of the binlog. MariaDB logs UUID, INET6 and INET4 as BINARY.

A condition means something else for each of them. The source has only its present types, and may be far ahead.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address
from typing import TYPE_CHECKING, Final
from uuid import UUID

from corral.mysql.binlog.tables import BINARY
from corral.mysql.schema.statement_tokens import names_in, read_tokens
from corral.mysql.source.later_changes import LaterColumns

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.positions import Position
    from corral.mysql.binlog.tables import Table
    from corral.mysql.schema.selection import TableName
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.source.database import Source

_LOOK_ALIKE: Final = {16: ("uuid", "inet6", "binary(16)"), 4: ("inet4", "binary(4)")}
_READERS: Final[dict[str, Callable[[str], object]]] = {"uuid": UUID, "inet6": IPv6Address, "inet4": IPv4Address}
_FIXED_STRING: Final = 254


class LoggedTypes:
    """Finds the types for the filters of a run."""

    def __init__(self, source: Source, kept: Callable[[TableName, str], str | None], tick: Callable[[], None]) -> None:
        """``kept`` gives a column's type as the sink knows it. ``tick`` is called while the binlog is read ahead."""
        self._source = source
        self._kept = kept
        self._later = LaterColumns(source, tick)

    def find(self, name: TableName, table: Table, condition: str, position: Position) -> dict[str, tuple[str, ...]]:
        """The types that each column of a condition may have had, if the binlog does not tell."""
        if not table.body or not self._source.server.is_mariadb:
            return {}
        used = names_in(condition)
        return {
            str(column.name): self._narrow(_LOOK_ALIKE[column.size], name, str(column.name), condition, position)
            for column in table.columns
            if (column.type, column.collation) == (_FIXED_STRING, BINARY)
            and column.size in _LOOK_ALIKE
            and str(column.name).lower() in used
        }

    def _narrow(
        self, types: tuple[str, ...], name: TableName, column: str, condition: str, position: Position
    ) -> tuple[str, ...]:
        kept, present = self._kept(name, column), _type_in(self._source.cached_schema(name), column)
        if kept not in _READERS and any(_has_text_of(each, condition) for each in types):
            # A target's BINARY column also takes the other types.
            kept = None
        if kept is not None and kept in types and kept == present:
            return (kept,)
        if (traced := self._trace(name, column, position)) is not None and traced in types:
            return (traced,)
        if kept is not None and kept in types and kept in _READERS:
            return (kept,)
        # As after an online schema change: the name has the type again, and the condition is written for it.
        if present is not None and present in types and _has_text_of(present, condition):
            return (present,)
        return tuple(each for each in types if _is_cast(column, each, condition)) or types

    def _trace(self, name: TableName, column: str, position: Position) -> str | None:
        """The type at the source, if the column has at most been renamed since a position."""
        found = self._later.follow(name, column, position)
        if found is None:
            return None
        schema = self._source.schema(found[0])
        # DDL may have come in between.
        return _type_in(schema, found[1]) if self._later.follow(name, column, position) == found else None


def _type_in(schema: TableSchema | None, column: str) -> str | None:
    return next(
        (each.full_type for each in (schema.columns if schema else ()) if each.name.lower() == column.lower()), None
    )


def _is_cast(column: str, type_: str, condition: str) -> bool:
    """Whether a condition names the type of a column."""
    words = [token.name.lower() for token in read_tokens(condition)]
    cast = ["cast", "(", column.lower(), "as", type_.partition("(")[0]]
    return any(words[start : start + len(cast)] == cast for start in range(len(words)))


def _has_text_of(type_: str, condition: str) -> bool:
    """Whether a condition has a UUID or an address as text."""
    tokens = read_tokens(condition) if type_ in _READERS else []
    for at, token in enumerate(tokens):
        # 32 hexadecimal digits are a UUID, but here they are bytes.
        before = [each.word for each in tokens[max(at - 2, 0) : at]]
        if token.word[:1] in ("'", '"') and before[-1:] != ["X"] and before != ["UNHEX", "("]:
            try:
                _READERS[type_](token.name[1:-1])
            except ValueError:
                continue
            return True
    return False
