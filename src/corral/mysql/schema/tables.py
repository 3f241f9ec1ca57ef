"""The tables of a running server, as it describes them now."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.schema.selection import TableName
from corral.mysql.schema.statement_tokens import read_tokens
from corral.mysql.servers import query, text_literal

if TYPE_CHECKING:
    from collections.abc import Iterator

    from pymysql.connections import Connection

    from corral.mysql.binlog.tables import Table

_KINDS: Final = {
    **dict.fromkeys(("tinyint", "smallint", "mediumint", "int", "bigint"), Kind.INTEGER),
    **dict.fromkeys(("char", "varchar", "tinytext", "text", "mediumtext", "longtext"), Kind.STRING),
    **dict.fromkeys(("binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob"), Kind.STRING),
    **dict.fromkeys(("uuid", "inet4", "inet6"), Kind.STRING),
    "float": Kind.FLOAT,
    "double": Kind.DOUBLE,
    "decimal": Kind.DECIMAL,
    "bit": Kind.BITS,
    "year": Kind.YEAR,
    "date": Kind.DATE,
    "time": Kind.TIME,
    "datetime": Kind.DATETIME,
    "timestamp": Kind.TIMESTAMP,
    "enum": Kind.ENUM,
    "set": Kind.SET,
    "json": Kind.JSON,
    "vector": Kind.VECTOR,
}
_FIXED_SIZES: Final = {"uuid": 16, "inet6": 16, "inet4": 4}
"""Types of MariaDB that the log has as bytes."""
_HASH_COLUMN: Final = re.compile(r"DB_ROW_HASH_\d+")
_BIGINT: Final = 8
_UTF8MB4_BIN: Final = 46


@dataclass(frozen=True, slots=True)
class TableColumn:
    """A column of a table."""

    name: str
    data_type: str
    kind: Kind
    is_unsigned: bool
    charset: str | None
    """None for bytes and for what is not a string."""
    is_generated: bool
    updates_itself: bool
    """``ON UPDATE CURRENT_TIMESTAMP``"""
    is_nullable: bool = True
    full_type: str = ""
    """The type as in a definition: ``enum('a','b')``."""
    depends_on_time_zone: bool = False
    """Whether it is a stored generated column whose value depends on the session that wrote the row."""
    collation: str | None = None
    is_numbered: bool = False
    """``AUTO_INCREMENT``"""

    @property
    def binary_size(self) -> int | None:
        """The size of a type that is text for people and bytes in the log."""
        return _FIXED_SIZES.get(self.data_type)


_ROW_TIMES: Final = tuple(
    TableColumn(name, "timestamp", Kind.TIMESTAMP, False, None, True, False, False, "timestamp(6)")
    for name in ("row_start", "row_end")
)
"""The columns of tables that keep their old rows, if their definition does not name others. Only the log shows them."""


@dataclass(frozen=True, slots=True)
class TableSchema:
    """A table."""

    name: TableName
    columns: tuple[TableColumn, ...]
    key: tuple[str, ...]
    """The primary key, or else a unique key without NULL; empty if there is none."""
    is_sequence: bool = False
    """Whether it is a sequence of MariaDB. Its state is in the log as a row."""
    is_view: bool = False
    row_end: str | None = None
    """The column that says until when a row is valid, if the table keeps its old rows. See ``history``."""
    record_key: tuple[str, ...] = ()
    """The primary key as the log names it: also one on prefixes, or the unique key that the server uses as such."""
    unique_keys: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """The name and the columns of each unique index."""
    hash_keys: int = 0
    """MariaDB's unique keys on long values. Each has a hidden column that only the log shows."""

    @property
    def is_table(self) -> bool:
        """Whether it has rows of its own."""
        return not (self.is_view or self.is_sequence)

    def column(self, name: str) -> TableColumn | None:
        """The column with a name."""
        return next((column for column in self.columns if column.name == name), None)


def read_schema(connection: Connection[Any], name: TableName) -> TableSchema | None:
    """Ask a server for a table; None if it has none with this name."""
    where = f"table_schema = {text_literal(name.schema)} AND table_name = {text_literal(name.table)}"
    columns = []
    row_end = None
    table_type = b""
    primary: set[str] = set()
    expressions: dict[str, str] = {}
    stored: set[str] = set()
    for row in query(
        connection,
        "SELECT column_name, data_type, column_type, character_set_name, extra, is_nullable, generation_expression,"
        f" (SELECT table_type FROM information_schema.tables WHERE {where}), column_key, collation_name"
        f" FROM information_schema.columns WHERE {where} ORDER BY ordinal_position",
    ):
        column, data_type, full_type, extra = (row[index].decode() for index in (0, 1, 2, 4))
        charset = row[3] and row[3].decode()
        columns.append(
            TableColumn(
                name=column,
                data_type=data_type,
                kind=_KINDS.get(data_type, Kind.GEOMETRY),
                is_unsigned="unsigned" in full_type,
                charset=charset,
                is_generated="VIRTUAL GENERATED" in extra.upper() or "STORED GENERATED" in extra.upper(),
                updates_itself="on update" in extra.lower(),
                is_nullable=row[5] == b"YES",
                full_type=full_type,
                collation=row[9] and row[9].decode(),
                is_numbered="auto_increment" in extra.lower(),
            )
        )
        table_type = row[7]
        if "STORED GENERATED" in extra.upper():
            stored.add(column)
        if row[8] == b"PRI":
            primary.add(column)
        if row[6] == b"ROW END":
            row_end = column
        if columns[-1].is_generated:
            expressions[column] = (row[6] or b"").decode(errors="replace")
    if not columns:
        return None
    for index in _depending_on_time_zone(columns, expressions):
        columns[index] = replace(columns[index], depends_on_time_zone=columns[index].name in stored)
    if table_type == b"SYSTEM VERSIONED" and row_end is None:
        columns += _ROW_TIMES
        row_end = _ROW_TIMES[-1].name
    keys, unfit, hashed = _read_keys(connection, where, row_end)
    return TableSchema(
        name,
        tuple(columns),
        next((key for index, key in keys.items() if index not in unfit), ()),
        is_sequence=table_type == b"SEQUENCE",
        is_view=table_type == b"VIEW",
        row_end=row_end,
        record_key=next((key for key in keys.values() if primary and set(key) == primary - {row_end}), ()),
        unique_keys=tuple(keys.items()),
        hash_keys=len(hashed),
    )


def _depending_on_time_zone(columns: list[TableColumn], expressions: dict[str, str]) -> Iterator[int]:
    """The positions of the generated columns that convert a TIMESTAMP, also by way of other generated columns."""
    names = {"from_unixtime", "unix_timestamp"} | {each.name.lower() for each in columns if each.kind is Kind.TIMESTAMP}
    for index, column in enumerate(columns):
        if any(token.name.lower() in names for token in read_tokens(expressions.get(column.name, ""))):
            names.add(column.name.lower())
            yield index


def _read_keys(
    connection: Connection[Any], where: str, row_end: str | None
) -> tuple[dict[str, tuple[str, ...]], set[str], set[str]]:
    """The columns of the unique keys, the primary key first; the keys that do not identify rows; the hashed keys."""
    keys: dict[str, tuple[str, ...]] = {}
    unfit, hashed = set(), set()
    for name, column, nullable, prefix, kind in query(
        connection,
        "SELECT index_name, column_name, nullable, sub_part, index_type FROM information_schema.statistics"
        f" WHERE {where} AND non_unique = 0 ORDER BY index_name = 'PRIMARY' DESC, index_name, seq_in_index",
    ):
        index = name.decode()
        keys.setdefault(index, ())
        if kind == b"HASH" and index != "PRIMARY":
            hashed.add(index)
        # An index may be on an expression, which has no column, or on the beginning of a column. Servers sort long
        # values by their beginning only.
        if column is None or nullable == b"YES" or prefix is not None or index in hashed:
            unfit.add(index)
        if column is not None and column.decode() != row_end:
            keys[index] += (column.decode(),)
    return keys, unfit, hashed


def is_hash_column(name: str | None, schema: TableSchema | None) -> bool:
    """Whether a column of the log is the hidden one of a unique key on long values (MariaDB)."""
    return name is not None and _HASH_COLUMN.fullmatch(name) is not None and not (schema and schema.column(name))


def read_collations(connection: Connection[Any]) -> dict[int, tuple[str, str]]:
    """The name and the character set of each collation, by its number in the log."""
    # Newer MariaDB servers list collations that several character sets share in a table of their own.
    has_own_table = query(
        connection,
        "SELECT 1 FROM information_schema.columns WHERE table_schema = 'information_schema'"
        " AND table_name = 'COLLATION_CHARACTER_SET_APPLICABILITY' AND column_name = 'ID'",
    )
    if has_own_table:
        columns, table = "id, full_collation_name, character_set_name", "collation_character_set_applicability"
    else:
        columns, table = "id, collation_name, character_set_name", "collations"
    return {
        int(number): (collation.decode(), charset.decode())
        for number, collation, charset in query(connection, f"SELECT {columns} FROM information_schema.{table}")
    }


def read_variable(connection: Connection[Any], name: str) -> str | None:
    """A global setting; None if the server does not have it."""
    rows = query(connection, f"SHOW GLOBAL VARIABLES LIKE '{name}'")
    return str(rows[0][1].decode()) if rows else None


def add_names(table: Table, schema: TableSchema) -> None:
    """Complete the description of a table that the log gives without names, with those of a table that is alike.

    Raises ValueError if the two have different columns.
    """
    hashes = table.columns[len(schema.columns) :]
    if (
        len(table.columns) < len(schema.columns)
        or len(hashes) > schema.hash_keys
        or any(column.type != _BIGINT for column in hashes)
    ):
        raise ValueError(f"{len(table.columns)} columns in the log, {len(schema.columns)} in {schema.name}")
    for number, column in enumerate(hashes, 1):
        column.name, column.unsigned = f"DB_ROW_HASH_{number}", True
    for column, other in zip(table.columns, schema.columns, strict=False):
        # MariaDB stores JSON as text.
        if column.kind is not other.kind and {column.kind, other.kind} != {Kind.JSON, Kind.STRING}:
            raise ValueError(
                f"column {other.name} is {column.kind.value} in the log, {other.data_type} in {schema.name}"
            )
        column.name = other.name
        if column.unsigned is None:
            column.unsigned = other.is_unsigned
        if column.collation is None and other.kind is Kind.STRING and other.charset is None:
            column.collation = BINARY
        elif column.collation is None and (column.kind, other.kind) == (Kind.STRING, Kind.JSON):
            column.collation = _UTF8MB4_BIN
