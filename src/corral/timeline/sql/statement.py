"""One statement of Druid's SQL, from its text to its rows."""

from __future__ import annotations

import json
import uuid
from typing import TYPE_CHECKING, Any, NamedTuple

from sqlglot import exp

from corral.timeline import numeric_text
from corral.timeline.columns import quote, text
from corral.timeline.database import Rows
from corral.timeline.expressions.scope import ValueType
from corral.timeline.sql.dialect import fill_in, parse
from corral.timeline.sql.differences import find_differences
from corral.timeline.sql.errors import PlanError, SqlSyntaxError
from corral.timeline.sql.query import Queries
from corral.timeline.sql.settings import Settings

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.timeline.database import Database, Result
    from corral.timeline.sql.parameters import Parameter


class Statement(NamedTuple):
    """A translated statement."""

    sql: str
    tables: dict[str, Rows]
    types: list[ValueType]
    settings: Settings
    query_id: str
    warnings: Sequence[str] = ()
    """Why the result may differ from Druid's, or from the source of a datasource."""


def prepare(
    database: Database,
    sql: str,
    *,
    now_ms: int,
    parameters: Sequence[Parameter] = (),
    context: Mapping[str, Any] | None = None,
    shows_estimates: bool = False,
) -> Statement:
    """Translate a statement. ``SET name = value;`` before it changes the context. Raises SqlError, StorageError."""
    statements = parse(fill_in(sql, parameters))
    if not statements:
        raise SqlSyntaxError("there is no statement")
    *before, last = statements
    given = dict(context or {})
    for each in before:
        if not isinstance(each, exp.Set):
            raise PlanError("only one statement can run at a time, after any number of SET name = value;")
        given.update(_read_set(each))
    settings = Settings.read(given, now_ms)
    query_id = settings.query_id or str(uuid.uuid4())
    is_explained = isinstance(last, exp.Command) and str(last.this).upper() == "EXPLAIN"
    if isinstance(last, exp.Command) and is_explained:
        last = _explained(last)
    queries = Queries(database.catalog, settings, database.evaluate, shows_estimates=shows_estimates)
    try:
        query = queries.translate(last)
    except RecursionError:
        raise PlanError("the statement has too many levels") from None
    tables = {
        reading.table: Rows(reading.manifest.name, reading.start_ms, reading.end_ms) for reading in queries.readings
    }
    if is_explained:
        return Statement(_describe(query.sql, tables), {}, [ValueType.STRING] * 3, settings, query_id)
    translated = query.sql
    if settings.outer_limit is not None:
        translated = f"SELECT * FROM ({translated}) LIMIT {settings.outer_limit}"
    drift = [warning for each in queries.readings for warning in each.manifest.describe_drift()]
    as_text = [
        numeric_text.describe(column, f"write CAST({quote(column.name)} AS DOUBLE)")
        for column in numeric_text.find_numbers(database, queries.ordered_as_text)
    ]
    warnings = list(dict.fromkeys([*find_differences(last), *queries.warnings, *as_text, *drift]))
    return Statement(translated, tables, list(query.columns.values()), settings, query_id, warnings)


def run(database: Database, statement: Statement) -> Result:
    """Blocks until the first rows are there. Raises QueryError, StorageError."""
    return database.query(
        statement.sql,
        query_id=statement.query_id,
        time_limit_s=statement.settings.time_limit_s,
        tables=statement.tables,
    )


def _read_set(node: exp.Set) -> dict[str, Any]:
    found = {}
    for item in node.expressions:
        pair = item.this
        if not isinstance(pair, exp.EQ):
            raise SqlSyntaxError("a setting has the form SET name = value;")
        value = pair.expression
        if isinstance(value, exp.Boolean):
            found[pair.this.name] = value.this
        else:
            found[pair.this.name] = value.name if isinstance(value, exp.Literal | exp.Column) else value.sql()
    return found


def _explained(node: exp.Command) -> exp.Expr:
    rest = str(node.expression.name if isinstance(node.expression, exp.Expr) else node.expression).strip()
    words = rest.split(None, 2)
    if len(words) < 3 or [word.upper() for word in words[:2]] != ["PLAN", "FOR"]:
        raise SqlSyntaxError("write EXPLAIN PLAN FOR before a SELECT")
    found = parse(words[2])
    if len(found) != 1:
        raise SqlSyntaxError("EXPLAIN PLAN FOR needs one SELECT")
    return found[0]


def _describe(sql: str, tables: Mapping[str, Rows]) -> str:
    """What EXPLAIN PLAN FOR answers: the statement for DuckDB, and the datasources that it reads."""
    names = list(dict.fromkeys(rows.name for rows in tables.values()))
    readings = [
        {"table": table, "dataSource": rows.name, "startMs": rows.start_ms, "endMs": rows.end_ms}
        for table, rows in tables.items()
    ]
    plan = json.dumps([{"query": {"queryType": "duckdb", "sql": sql, "tables": readings}}])
    resources = json.dumps([{"name": name, "type": "DATASOURCE"} for name in names])
    attributes = json.dumps({"statementType": "SELECT"})
    return f"SELECT {text(plan)} AS PLAN, {text(resources)} AS RESOURCES, {text(attributes)} AS ATTRIBUTES"
