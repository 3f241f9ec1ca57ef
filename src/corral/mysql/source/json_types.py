"""The types inside JSON values that the snapshot has read.

A SELECT gives only text, in which a date is a string and a DECIMAL is any number. So the source is asked for the types
of those members that look like one. A row without a key cannot be found again, so its SELECT lists all types.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.json_documents import MARK, Number, TypedJson, parse_json, write_json
from corral.mysql.binlog.tables import Kind
from corral.mysql.errors import ReplicationError
from corral.mysql.findings import Finding
from corral.mysql.servers import quoted, text_literal

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.mysql.binlog.rows import Row
    from corral.mysql.binlog.tables import Table
    from corral.mysql.schema.selection import Selection
    from corral.mysql.schema.tables import TableSchema
    from corral.mysql.source.database import Source, TableReader

_DATE_OR_TIME: Final = "[0-9]{4}-[0-9]{2}-[0-9]{2}( [0-9:]{8}[.][0-9]{6})?|-?[0-9]+:[0-9]{2}:[0-9]{2}[.][0-9]{6}"
_MAY_HAVE_TYPES: Final = re.compile(f'"({_DATE_OR_TIME})"|(^|[ [])-?[0-9]+[.][0-9]')
"""In a syntax that MySQL 5.7 reads, too."""
_MAY_BE_DATE: Final = re.compile(_DATE_OR_TIME)
_TYPES: Final = {"DATE": "DATE", "TIME": "TIME", "DATETIME": "DATETIME", "TIMESTAMP": "DATETIME", "DECIMAL": "DECIMAL"}
_ROWS_PER_QUERY: Final = 200


def with_json_types(source: Source, reader: TableReader, rows: list[Row]) -> list[Row]:
    """The rows with TypedJson where that is needed. The table must have a key."""
    for index, column in enumerate(reader.table.columns):
        if column.kind is not Kind.JSON:
            continue
        numbers = [number for number, row in enumerate(rows) if _MAY_HAVE_TYPES.search(row[index] or "")]
        for start in range(0, len(numbers), _ROWS_PER_QUERY):
            _add_types(source, reader, rows, index, numbers[start : start + _ROWS_PER_QUERY])
    return rows


def _add_types(source: Source, reader: TableReader, rows: list[Row], index: int, numbers: list[int]) -> None:
    column, table = quoted(str(reader.table.columns[index].name)), quoted(reader.table.schema, reader.table.name)
    roots = {number: [parse_json(rows[number][index])] for number in numbers}
    members = {number: list(_candidates(root, 0, "$")) for number, root in roots.items()}
    selects = []
    for number, found in members.items():
        types = "".join(f", IFNULL(JSON_TYPE(JSON_EXTRACT({column}, {text_literal(path)})), '')" for *_, path in found)
        selects.append(f"SELECT CONCAT_WS(',', {number}{types}) FROM {table} WHERE {reader.is_row(rows[number])}")
    # A row that has changed meanwhile comes from the binlog.
    for (text,) in source.query(" UNION ALL ".join(selects)):
        first, *names = text.decode().split(",")
        number = int(first)
        typed = [_mark(parent, key, name) for (parent, key, _), name in zip(members[number], names, strict=True)]
        if any(typed):
            row = rows[number]
            rows[number] = (*row[:index], TypedJson(write_json(roots[number][0])), *row[index + 1 :])


def _mark(parent: Any, key: int | str, name: str) -> bool:
    """Give a member its type, if it looks like a value of that type."""
    value = parent[key]
    is_number = isinstance(value, Number) or type(value) is int
    fits = is_number if name == "DECIMAL" else name in _TYPES and bool(_MAY_BE_DATE.fullmatch(str(value)))
    if fits:
        parent[key] = f"{MARK}{_TYPES[name]} {value}"
    return fits


def can_list_types(source: Source) -> bool:
    """MySQL 5.7 lacks JSON_TABLE."""
    return source.server.number >= (8, 0, 14)


def check_json_types(source: Source, schema: TableSchema, selection: Selection) -> Iterator[Finding]:
    """Whether the snapshot of a table could lose types. That may read the whole table."""
    if schema.key or can_list_types(source):
        return
    columns = [column.name for column in schema.columns if column.kind is Kind.JSON and not column.is_generated]
    for column in sorted(set(columns) - selection.hidden_columns(schema.name, columns)):
        condition = f"CAST({quoted(column)} AS CHAR) REGEXP {text_literal(_MAY_HAVE_TYPES.pattern)}"
        if source.query(f"SELECT 1 FROM {quoted(*schema.name)} WHERE {condition} LIMIT 1"):
            yield Finding(
                True,
                f"{schema.name}.{column} may have dates or decimals inside JSON, whose types MySQL 5.7 cannot tell in a"
                " table without a key",
                "add a primary key, hide the column, or exclude the table",
            )


def types_expression(column: str) -> str:
    """SQL for MySQL 8 that gives the number and the type of each member of a JSON column that needs its type."""
    members = f"JSON_EXTRACT(JSON_ARRAY({quoted(column)}), '$**[*]', '$**.*')"
    types = ", ".join(f"'{name}'" for name in _TYPES)
    return (
        f"(SELECT JSON_OBJECTAGG(`#n`, JSON_TYPE(`#v`)) FROM JSON_TABLE({members}, '$[*]'"
        f" COLUMNS (`#n` FOR ORDINALITY, `#v` JSON PATH '$')) AS `#members` WHERE JSON_TYPE(`#v`) IN ({types}))"
    )


def with_listed_types(table: Table, columns: list[str], rows: list[Row]) -> list[Row]:
    """As :func:`with_json_types`, for rows that end with a :func:`types_expression` for each of these columns."""
    indexes = [index for index, column in enumerate(table.columns) if column.name in columns]
    result = []
    for row in rows:
        values = list(row[: -len(indexes)])
        for index, listed in zip(indexes, row[-len(indexes) :], strict=True):
            if listed is None:
                continue
            root = [parse_json(values[index])]
            parents = list(_containers(root))
            members: list[tuple[Any, int | str]] = [
                *((each, at) for each in parents if isinstance(each, list) for at in range(len(each))),
                *((each, name) for each in parents if isinstance(each, dict) for name in each),
            ]
            if not all(_mark(*members[int(number) - 1], name) for number, name in json.loads(listed).items()):
                raise ReplicationError(
                    f"the types inside a JSON value of {table.schema}.{table.name} cannot be read: add a primary key"
                )
            values[index] = TypedJson(write_json(root[0]))
        result.append(tuple(values))
    return result


def _containers(value: Any) -> Iterator[Any]:
    """The arrays and objects in the order in which the path ``$**`` visits them."""
    if isinstance(value, list | dict):
        yield value
        for member in value.values() if isinstance(value, dict) else value:
            yield from _containers(member)


def _candidates(parent: Any, key: int | str, path: str) -> Iterator[tuple[Any, int | str, str]]:
    """The members at or below ``parent[key]`` that look like a date, a time or a DECIMAL."""
    value = parent[key]
    if isinstance(value, list):
        for index in range(len(value)):
            yield from _candidates(value, index, f"{path}[{index}]")
    elif isinstance(value, dict):
        for name in value:
            yield from _candidates(value, name, f"{path}.{write_json(name)}")
    elif isinstance(value, Number) or (isinstance(value, str) and _MAY_BE_DATE.fullmatch(value)):
        yield parent, key, path
