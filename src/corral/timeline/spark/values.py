"""Types and constants of DuckDB's plans in Spark SQL."""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple

from corral.timeline.sql.errors import UnsupportedError

Node = dict[str, Any]
"""An operator or an expression, as ``json_serialize_plan`` writes it."""

TYPES: Final = {
    "BOOLEAN": "BOOLEAN",
    "TINYINT": "TINYINT",
    "INTEGER": "INT",
    "BIGINT": "BIGINT",
    "HUGEINT": "DECIMAL(38,0)",
    "DECIMAL(38,0)": "DECIMAL(38,0)",
    "DECIMAL(38,6)": "DECIMAL(38,6)",
    "FLOAT": "FLOAT",
    "DOUBLE": "DOUBLE",
    "VARCHAR": "STRING",
    "DATE": "DATE",
    "TIMESTAMP": "TIMESTAMP_NTZ",
    # An instant is written as the time in UTC.
    "TIMESTAMP WITH TIME ZONE": "TIMESTAMP_NTZ",
    "NULL": "VOID",
}
_HARMLESS: Final = re.compile(r"[A-Za-z0-9 _%./:+-]*")
_REPEATED_MAX: Final = 200
"""Characters of an argument that a template may repeat. Without a limit, nested calls would grow exponentially."""


class RefusedError(UnsupportedError):
    """Spark might give another result than DuckDB."""

    def __init__(self, what: str, advice: str = "run this query without --spark") -> None:
        super().__init__(f"{what} is not supported on Spark; {advice}")


class Term(NamedTuple):
    """An expression in Spark SQL, and its type in DuckDB."""

    sql: str
    type: str


def type_name(kind: Node) -> str:
    """A type of a plan, as DuckDB's SQL writes it."""
    if kind["id"] == "DECIMAL":
        return f"DECIMAL({kind['type_info']['width']},{kind['type_info'].get('scale', 0)})"
    details = kind.get("type_info") or {}
    if details.get("collation"):
        raise RefusedError("a collation")
    return str(details.get("alias") or kind["id"])


def type_of(node: Node) -> str:
    """The type of an expression."""
    if node["type"].startswith("CONJUNCTION_"):
        return "BOOLEAN"
    return type_name(node["value"]["type"] if node["type"] == "VALUE_CONSTANT" else node["return_type"])


def spark_type(kind: str) -> str:
    """The type that has the same values. Raises RefusedError."""
    if kind not in TYPES:
        raise RefusedError("an array" if kind == "LIST" else f"a value of the type {kind}")
    return TYPES[kind]


def string(value: str) -> str:
    """A string constant. Hexadecimal digits are safe from Spark's escapes and from its ``${variables}``."""
    return f"'{value}'" if _HARMLESS.fullmatch(value) else f"CAST(X'{value.encode().hex()}' AS STRING)"


def micros(timestamp: str) -> str:
    """SQL for the microseconds since 1970. The session's time zone is UTC."""
    return f"unix_micros(CAST({timestamp} AS TIMESTAMP_LTZ))"


def from_micros(number: str) -> str:
    """The reverse of :func:`micros`."""
    return f"CAST(timestamp_micros({number}) AS TIMESTAMP_NTZ)"


def refuse_value(what: str) -> str:
    """SQL that fails the query, for single values on which the engines might disagree."""
    return f"raise_error({string(str(RefusedError(what)).replace(';', ':'))})"


def fill(template: str, *arguments: str) -> str:
    """The template with the arguments for ``{0}``, ``{1}`` and so on."""
    long = [i for i, sql in enumerate(arguments) if len(sql) > _REPEATED_MAX and template.count(f"{{{i}}}") > 1]
    result = template.format(*(f"v{i}" if i in long else sql for i, sql in enumerate(arguments)))
    for i in long:
        result = f"transform(array({arguments[i]}), v{i} -> {result})[0]"
    return f"({result})"


def null(kind: str) -> Term:
    """Null of a type. Raises RefusedError."""
    return Term(f"CAST(NULL AS {spark_type(kind)})", kind)


def constant(value: Node) -> Term:
    """A value of a plan. Raises RefusedError."""
    kind = type_name(value["type"])
    target, given = spark_type(kind), value.get("value")
    if value["is_null"]:
        return null(kind)
    if kind == "VARCHAR":
        return Term(string(str(given)), kind)
    if target == "TIMESTAMP_NTZ":
        return Term(from_micros(f"{given}L"), kind)
    if kind == "DATE":
        sql = f"date_from_unix_date({given})"
    elif isinstance(given, dict):
        scale = value["type"]["type_info"].get("scale", 0) if kind.startswith("DECIMAL") else 0
        sql = f"'{(given['upper'] << 64) + given['lower']}E-{scale}'"
    else:
        sql = string(str(given))
    return Term(f"CAST({sql} AS {target})", kind)


def constant_of(node: Node, what: str) -> Any:
    """The value of an argument that must be a constant. Raises RefusedError."""
    if node["type"] != "VALUE_CONSTANT" or node["value"]["is_null"]:
        raise RefusedError(f"{what} that is not a constant")
    return node["value"]["value"]
