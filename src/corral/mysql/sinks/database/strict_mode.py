"""Strict mode finds columns that are too small. But it also refuses generated values that a lax source has stored."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.errors import ReplicationError
from corral.mysql.servers import query

if TYPE_CHECKING:
    from corral.mysql.sinks.database.row_statements import RowStatement

LAX: Final = "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES"
STRICT: Final = f"{LAX},STRICT_ALL_TABLES"
_OF_EXPRESSIONS: Final = (1365, 1411, 1441, 1916, 1918, 3020, 3156, 4037, 4038)
"""An operand or an argument is not valid."""
_WRONG_VALUE: Final = 1292
"""Of an operand, or of a column if the message names one."""
_OF_COLUMNS: Final = (1048, 1263, 1264, 1265, _WRONG_VALUE, 1300, 1364, 1366, 1406, 1977)
"""The warnings by which a server tells that it has stored another value."""
_COLUMN: Final = re.compile(r" column (?:`.*`\.)?['`](.*)['`] at row \d+$", re.DOTALL)


def is_of_lax_column(statement: RowStatement, code: int, message: str) -> bool:
    """Whether an error or a warning concerns only the ``lax_columns`` of a statement."""
    if match := _COLUMN.search(message):
        return match[1] in statement.lax_columns
    is_of_operand = code == _WRONG_VALUE and message.startswith(("Truncated incorrect ", "Incorrect "))
    return bool(statement.lax_columns) and (is_of_operand or code in _OF_EXPRESSIONS)


def run_without_strict_mode(connection: Any, statement: RowStatement) -> int:
    """Returns how many rows a statement has met. Raises ReplicationError if a value that it writes was changed."""
    met = 0
    query(connection, f"SET SESSION sql_mode = '{LAX}'")
    # Row by row, because a server keeps only some warnings of a statement.
    try:
        for row in statement.rows:
            met += connection.query(replace(statement, rows=[row]).text)
            for level, code, text in query(connection, "SHOW WARNINGS"):
                message = text.decode(errors="replace")
                is_changed = level != b"Note" and int(code) in _OF_COLUMNS
                if is_changed and not is_of_lax_column(statement, int(code), message):
                    raise ReplicationError(f"the target would change a value: {message}: give it the source's type")
    finally:
        if connection.open:
            query(connection, f"SET SESSION sql_mode = '{STRICT}'")
    return met
