"""Settings that change the values of generated columns. The binlog has none of them for a row.

The task's sessions take the source's values. That is not enough: a server may compute a column with the settings of
the session that has opened its table first.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.findings import Finding, some
from corral.mysql.schema.statement_tokens import read_tokens
from corral.mysql.servers import text_literal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from corral.mysql.schema.selection import TableName

    Query = Callable[[str], Any]

_DEPENDENT_WORDS: Final = {
    "div_precision_increment": {"/"},
    "default_week_format": {"WEEK"},
    "lc_time_names": {"DAYNAME", "MONTHNAME", "DATE_FORMAT", "FROM_UNIXTIME", "TO_CHAR"},
}


def read_expression_settings(query: Query) -> dict[str, str]:
    """The global values of a server."""
    values = query(f"SELECT {', '.join(f'@@GLOBAL.{name}' for name in _DEPENDENT_WORDS)}")[0]
    return {name: value.decode() for name, value in zip(_DEPENDENT_WORDS, values, strict=True)}


def assignment(name: str, value: str) -> str:
    """For ``SET``. People read it, too."""
    if value.isdigit():
        return f"{name} = {value}"
    return f"{name} = '{value}'" if value.isidentifier() else f"{name} = {text_literal(value)}"


def differing_settings(of_source: Mapping[str, str], target: Query) -> dict[str, str]:
    """Those of the source's values that the target does not have."""
    of_target = read_expression_settings(target)
    return {name: value for name, value in of_source.items() if of_target[name] != value}


def may_depend_on(name: str, text: str) -> bool:
    """Whether an expression or a statement has something that uses a setting."""
    return any(token.word in _DEPENDENT_WORDS[name] for token in read_tokens(text))


def check_generated_columns(
    query: Query, tables: Iterable[TableName], differing: Mapping[str, str]
) -> Iterator[Finding]:
    """Names the generated columns of a server that may depend on ``differing`` settings."""
    if not differing:
        return
    expressions = {
        f"{table}.{column.decode()}": _unescaped(expression.decode(errors="replace"))
        for table in tables
        for column, expression in query(
            "SELECT column_name, generation_expression FROM information_schema.columns"
            f" WHERE table_schema = {text_literal(table.schema)} AND table_name = {text_literal(table.table)}"
            " AND generation_expression <> ''"
        )
    }
    for name, value in differing.items():
        if columns := [column for column, expression in expressions.items() if may_depend_on(name, expression)]:
            yield Finding(
                False,
                f"the servers differ in {name}, so these generated columns may get other values: {some(columns)}",
                f"SET GLOBAL {assignment(name, value)} and FLUSH TABLES at the target, also in its my.cnf; then verify",
            )


def _unescaped(expression: str) -> str:
    """MySQL 8 shows an expression with a backslash before each quote and backslash."""
    return re.sub(r"\\(.)", r"\1", expression) if expression.partition("'")[0].endswith("\\") else expression
