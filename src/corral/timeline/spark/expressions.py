"""Scalar expressions of DuckDB's plans as Spark SQL. Each has DuckDB's type, so Spark has nothing to coerce."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from corral.timeline.spark.functions import CASTS, FUNCTIONS, TRY_CASTS
from corral.timeline.spark.times import TIME_FUNCTIONS
from corral.timeline.spark.values import (
    Node,
    RefusedError,
    Term,
    constant,
    constant_of,
    fill,
    spark_type,
    string,
    type_name,
    type_of,
)

COMPARISONS: Final = {
    "COMPARE_EQUAL": "{0} = {1}",
    "COMPARE_NOTEQUAL": "{0} <> {1}",
    "COMPARE_LESSTHAN": "{0} < {1}",
    "COMPARE_LESSTHANOREQUALTO": "{0} <= {1}",
    "COMPARE_GREATERTHAN": "{0} > {1}",
    "COMPARE_GREATERTHANOREQUALTO": "{0} >= {1}",
    "COMPARE_NOT_DISTINCT_FROM": "{0} <=> {1}",
    "COMPARE_DISTINCT_FROM": "NOT ({0} <=> {1})",
}
_PREDICATES: Final = {
    **COMPARISONS,
    "OPERATOR_NOT": "NOT {0}",
    "OPERATOR_IS_NULL": "{0} IS NULL",
    "OPERATOR_IS_NOT_NULL": "{0} IS NOT NULL",
}
_ROUNDED_DIGITS_MAX: Final = 22
"""Larger powers of ten are not exact as doubles."""


def function_name(node: Node) -> str:
    """The name of the function that a node calls."""
    return str(node["qname"]["path"][-1] if "qname" in node else node["name"])


class Expressions:
    """Translates expressions over the columns of one operator's input. All methods raise RefusedError."""

    def __init__(self, columns: Sequence[Term]) -> None:
        self._columns = columns

    def term(self, node: Node) -> Term:
        """An expression and its type."""
        kind = node["type"]
        if kind == "VALUE_CONSTANT":
            return constant(node["value"])
        if kind == "BOUND_REF":
            column = self._columns[node.get("index", 0)]
            if column.type != type_name(node["return_type"]):
                raise RefusedError("this plan of DuckDB")
            return column
        if kind in {"BOUND_FUNCTION", "OPERATOR_CAST"}:
            result = type_name(node["return_type"])
            sql = self._cast(node, result) if kind == "OPERATOR_CAST" else self._call(node)
            return Term(f"CAST({sql} AS {spark_type(result)})", result)
        if kind == "CASE_EXPR":
            branches = " ".join(
                f"WHEN {self.sql(check['when_expr'])} THEN {self.sql(check['then_expr'])}"
                for check in node["case_checks"]
            )
            return Term(f"(CASE {branches} ELSE {self.sql(node['else_expr'])} END)", type_name(node["return_type"]))
        operands = [self.sql(child) for child in node.get("children", ())]
        if kind == "OPERATOR_COALESCE":
            return Term(f"coalesce({', '.join(operands)})", type_name(node["return_type"]))
        return Term(f"({_predicate(kind, operands)})", "BOOLEAN")

    def sql(self, node: Node) -> str:
        """An expression without its type."""
        return self.term(node).sql

    def order(self, keys: Sequence[Node]) -> str:
        """What stands after ORDER BY."""
        directions = {"ASCENDING": "ASC", "DESCENDING": "DESC"}
        return ", ".join(f"{self.sql(key['expression'])} {directions[key['type']]} {key['null_order']}" for key in keys)

    def _cast(self, node: Node, target: str) -> str:
        source = self.term(node["children"][0])
        if source.type == target:
            return source.sql
        template = (TRY_CASTS if node["function_data"]["try_cast"] else CASTS).get((source.type, target))
        if template is None:
            raise RefusedError(f"the conversion from {source.type} to {target}")
        return fill(template, source.sql)

    def _call(self, node: Node) -> str:
        name, arguments = function_name(node), node.get("children", [])
        types = [type_of(each) for each in arguments]
        signature = (name, *types)
        if signature in FUNCTIONS:
            return fill(FUNCTIONS[signature], *map(self.sql, arguments))
        if signature in TIME_FUNCTIONS:
            return TIME_FUNCTIONS[signature](arguments, self.sql)
        match signature:
            case ("greatest" | "least", *_):
                return f"{name}({', '.join(map(self.sql, arguments))}, NULL)"
            case ("round", "DOUBLE" | "FLOAT" | "BIGINT" as kind, "INTEGER"):
                return _round(self.sql(arguments[0]), kind, constant_of(arguments[1], "a number of digits"))
            case ("like_escape", "VARCHAR", "VARCHAR", "VARCHAR"):
                pattern, escape = (constant_of(each, "a pattern with ESCAPE") for each in arguments[1:])
                return f"{self.sql(arguments[0])} LIKE {string(_with_backslashes(pattern, escape))}"
            case ("list_contains", "LIST", _):
                items = [each for each in constant_of(arguments[0], "an array")["children"] if not each["is_null"]]
                kind = arguments[0]["value"]["type"]["type_info"]["child_type"]
                sought = self.sql(arguments[1])
                listed = ", ".join(constant({"type": kind, **item}).sql for item in items)
                return f"{sought} IN ({listed})" if items else f"CASE WHEN {sought} IS NOT NULL THEN false END"
            case ("constant_or_null", *_):
                # DuckDB's simplification of a comparison that is decided unless an operand is null.
                is_known = " AND ".join(f"{self.sql(each)} IS NOT NULL" for each in arguments[1:])
                return f"CASE WHEN {is_known} THEN {self.sql(arguments[0])} END"
        raise RefusedError(f"the function {name}({', '.join(types)})")


def _predicate(kind: str, operands: Sequence[str]) -> str:
    if kind in _PREDICATES:
        return _PREDICATES[kind].format(*operands)
    if kind in {"CONJUNCTION_AND", "CONJUNCTION_OR"}:
        return f" {kind.removeprefix('CONJUNCTION_')} ".join(operands)
    if kind in {"COMPARE_IN", "COMPARE_NOT_IN"}:
        return f"{operands[0]} {'IN' if kind == 'COMPARE_IN' else 'NOT IN'} ({', '.join(operands[1:])})"
    raise RefusedError(f"the expression {kind}")


def _round(number: str, kind: str, digits: int) -> str:
    if abs(digits) > _ROUNDED_DIGITS_MAX:
        raise RefusedError(f"rounding to {digits} digits")
    if kind == "BIGINT":
        return f"round({number}, {digits})"
    factor = 10.0 ** abs(digits)
    scaled = f"({{0}} {'*' if digits >= 0 else '/'} {factor}D)"
    # Spark's own round works on the decimal digits, DuckDB's on the binary value: 2.675 is a little less than that.
    direction = f"IF({_product_error(factor)} * signum({{0}}) < 0, -0.5D, 0.5D)" if digits > 0 else "0.5D"
    whole = f"IF(abs({scaled} - rint({scaled})) = 0.5D, {scaled} + signum({{0}}) * {direction}, rint({scaled}))"
    # A negative number that is rounded to zero keeps its sign.
    rounded = f"abs({whole}) * signum({{0}}) {'/' if digits >= 0 else '*'} {factor}D"
    return fill(f"IF(abs({rounded}) < double('inf'), {rounded}, {{0}})", f"double({number})")


def _product_error(factor: float) -> str:
    """A template for what the multiplication of ``{0}`` by a factor loses, exactly (Dekker's algorithm)."""
    splitter = 2.0**27 + 1
    factor_high = splitter * factor - (splitter * factor - factor)
    factor_low = factor - factor_high
    high = f"({splitter}D * {{0}} - ({splitter}D * {{0}} - {{0}}))"
    low = f"({{0}} - {high})"
    return (
        f"({high} * {factor_high}D - {{0}} * {factor}D + {high} * {factor_low}D + {low} * {factor_high}D "
        f"+ {low} * {factor_low}D)"
    )


def _with_backslashes(pattern: str, escape: str) -> str:
    """A pattern of LIKE with the backslash as its escape character, before wildcards and backslashes only."""
    if len(escape.encode()) != 1 or escape in "%_":
        raise RefusedError(f"the escape character {escape!r}")
    parts = re.findall(f"{re.escape(escape)}.|.", pattern, re.DOTALL)
    if escape in parts:
        raise RefusedError("a pattern that ends with its escape character")
    return "".join(part if part in {"%", "_"} else re.sub(r"([%_\\])", r"\\\1", part[-1]) for part in parts)
