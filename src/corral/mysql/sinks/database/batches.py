"""Statements that are sent together."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import pymysql

from corral.mysql.errors import CollisionError, ConflictError
from corral.mysql.schema.json_expressions import SUBQUERY
from corral.mysql.sinks.database.row_statements import COLLISION, RowStatement

if TYPE_CHECKING:
    from collections.abc import Sequence

BEGIN: Final = (b"BEGIN", b"SET SESSION wait_timeout = 40")
"""A process that stands still would hold its locks for hours. So the server ends the connection."""
COMMIT: Final = (b"COMMIT", b"SET SESSION wait_timeout = 86400")
_TOO_LARGE: Final = 1153
_MAX_SUBQUERIES: Final = 100


def run_batch(connection: Any, statements: Sequence[RowStatement | bytes]) -> int:
    """Run statements. Returns how many rows the last one has met.

    Raises ConflictError if one does not meet the rows that it should, and pymysql.Error.
    """
    texts = [each if isinstance(each, bytes) else each.text for each in statements]
    text = b";".join(texts)
    size, limit = len(text), connection.max_allowed_packet
    if (size >= limit or text.count(SUBQUERY) > _MAX_SUBQUERIES) and (halves := _halves(statements)):
        run_batch(connection, halves[0])
        return run_batch(connection, halves[1])
    if size >= limit:
        # The server would only close the connection.
        raise pymysql.OperationalError(
            _TOO_LARGE, f"a change of {size} bytes is larger than max_allowed_packet of the target, which is {limit}"
        )
    done = met = 0
    try:
        for done, statement in enumerate(statements):
            met = connection.next_result() if done else connection.query(text)
            if isinstance(statement, RowStatement) and statement.counts and met != len(statement.rows):
                for _ in statements[done + 1 :]:
                    connection.next_result()
                missing = len(statement.rows) - met
                raise ConflictError(f"{missing} of {len(statement.rows)} rows are missing: {_shown(texts[done])}")
    except (pymysql.IntegrityError, pymysql.DataError) as error:
        raise ConflictError(f"{error.args[1]}: {_shown(texts[done])}") from error
    except pymysql.OperationalError as error:
        if error.args[0] != COLLISION:
            raise
        raise CollisionError(_shown(texts[done])) from error
    return met


def _halves(
    statements: Sequence[RowStatement | bytes],
) -> tuple[Sequence[RowStatement | bytes], Sequence[RowStatement | bytes]] | None:
    """Two parts that do the same; None for a single change."""
    if len(statements) > 1:
        middle = len(statements) // 2
        return statements[:middle], statements[middle:]
    (statement,) = statements
    if isinstance(statement, bytes) or statement.separator is None or len(statement.rows) < 2:
        return None
    middle = len(statement.rows) // 2
    return [replace(statement, rows=statement.rows[:middle])], [replace(statement, rows=statement.rows[middle:])]


def run_alone(connection: Any, statement: RowStatement) -> int:
    """Run a statement that may meet any number of rows. Returns the number."""
    text = statement.text
    try:
        return int(connection.query(text))
    except (pymysql.IntegrityError, pymysql.DataError) as error:
        raise ConflictError(f"{error.args[1]}: {_shown(text)}") from error


def _shown(statement: bytes) -> str:
    text = statement.decode(errors="backslashreplace")
    return text if len(text) <= 500 else f"{text[:500]}..."
