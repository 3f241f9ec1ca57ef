"""Statements that are sent together."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NoReturn

import pymysql

from corral.mysql.errors import CollisionError, ConflictError
from corral.mysql.schema.json_expressions import SUBQUERY
from corral.mysql.sinks.database.row_statements import COLLISION, RowStatement
from corral.mysql.sinks.database.strict_mode import is_of_lax_column, run_without_strict_mode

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
                raise _missing(statement, met)
    except pymysql.DatabaseError as error:
        if not _needs_lax_mode(statements[done], error):
            _raise_explained(error, texts[done])
        # The server has left out the statements after this one, too. Any of them may fail in the same way.
        for statement in statements[done:]:
            if isinstance(statement, bytes):
                met = connection.query(statement)
            elif (met := run_alone(connection, statement)) != len(statement.rows) and statement.counts:
                raise _missing(statement, met) from None
    return met


def _missing(statement: RowStatement, met: int) -> ConflictError:
    count = len(statement.rows)
    return ConflictError(f"{count - met} of {count} rows are missing: {_shown(statement.text)}")


def _needs_lax_mode(statement: RowStatement | bytes, error: pymysql.DatabaseError) -> bool:
    return isinstance(statement, RowStatement) and is_of_lax_column(statement, error.args[0], str(error.args[-1]))


def _raise_explained(error: pymysql.DatabaseError, statement: bytes) -> NoReturn:
    if isinstance(error, pymysql.IntegrityError | pymysql.DataError):
        raise ConflictError(f"{error.args[1]}: {_shown(statement)}") from error
    if error.args[0] == COLLISION:
        raise CollisionError(_shown(statement)) from error
    raise error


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
        try:
            return int(connection.query(text))
        except pymysql.DatabaseError as error:
            if not _needs_lax_mode(statement, error):
                raise
        return run_without_strict_mode(connection, statement)
    except pymysql.DatabaseError as error:
        _raise_explained(error, text)


def _shown(statement: bytes) -> str:
    text = statement.decode(errors="backslashreplace")
    return text if len(text) <= 500 else f"{text[:500]}..."
