"""The operators of DuckDB's logical plan as one statement of Spark SQL.

A plan refers to columns by position. So the statement has only generated names, and none of a user.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Final, NamedTuple

from corral.timeline.spark.aggregates import aggregate, window
from corral.timeline.spark.expressions import COMPARISONS, Expressions
from corral.timeline.spark.values import Node, RefusedError, Term, null, type_name

_JOINS: Final = frozenset(["INNER", "LEFT", "RIGHT", "FULL", "SEMI", "ANTI"])
_REARRANGING: Final = ("projection_map", "left_projection_map", "right_projection_map", "projections", "projection_ids")
"""Fields with which an optimizer changes the positions of columns. No enabled optimizer sets them."""
_CHARACTERS_MAX: Final = 8_000_000
_LIMIT_MAX: Final = 10_000_000
"""To sort with a limit, Spark allocates an array of twice that length. A larger one can end its JVM."""


class Relation(NamedTuple):
    """What can stand after FROM, and its columns."""

    sql: str
    columns: Sequence[Term]


Scan = Callable[[str, Sequence[int]], Relation]
"""Gives the columns of a table that have these positions."""


class Operators:
    """Translates one plan."""

    def __init__(self, scan: Scan) -> None:
        self._scan = scan
        self._numbers = count()
        self._common: dict[int, Relation] = {}

    def statement(self, plan: Node) -> str:
        """The SELECT. Raises RefusedError."""
        return f"SELECT * FROM {self._translate(plan).sql}"

    def _translate(self, node: Node) -> Relation:
        kind = node["type"].removeprefix("LOGICAL_")
        if any(node.get(field) for field in _REARRANGING):
            raise RefusedError("this plan of DuckDB")
        if kind == "MATERIALIZED_CTE":
            self._common[node["table_index"]] = self._translate(node["children"][0])
            return self._translate(node["children"][1])
        match kind, [self._translate(child) for child in node.get("children", ())]:
            case "GET", [] if "table" in (node.get("function_data") or {}):
                positions = [column["index"] for column in node.get("column_indexes", ())]
                source = self._scan(node["function_data"]["table"], positions)
                return self._select(source.columns, source.sql)
            case "CTE_REF", []:
                source = self._common[node["cte_index"]]
                return self._select(source.columns, source.sql)
            case "DUMMY_SCAN", []:
                return self._select([Term("0", "INTEGER")], "range(1)")
            case "EMPTY_RESULT", []:
                return self._select([null(type_name(each)) for each in node["return_types"]], "range(0)")
            case "EXPRESSION_GET", [source]:
                expressions = Expressions(source.columns)
                rows = [self._select(map(expressions.term, row), source.sql) for row in node["expressions"]]
                return _combine("UNION ALL", rows)
            case "UNION" | "EXCEPT" | "INTERSECT", sources:
                return _combine(f"{kind} {'ALL' if node.get('setop_all', True) else 'DISTINCT'}", sources)
            case "CROSS_PRODUCT", [left, right]:
                return self._select([*left.columns, *right.columns], f"{left.sql} CROSS JOIN {right.sql}")
            case "COMPARISON_JOIN" | "ANY_JOIN", [left, right]:
                return self._join(node, left, right)
            case _, [source]:
                return self._unary(kind, node, source)
        raise _refusal(kind)

    def _select(self, terms: Iterable[Term], source: str, quantifier: str = "") -> Relation:
        named = {f"c{next(self._numbers)}": term for term in terms}
        items = ", ".join(f"{term.sql} AS {name}" for name, term in named.items())
        sql = f"(SELECT {quantifier}{items or 0} FROM {source})"
        if len(sql) > _CHARACTERS_MAX:
            raise RefusedError("a statement of this size")
        return Relation(sql, [Term(name, term.type) for name, term in named.items()])

    def _unary(self, kind: str, node: Node, source: Relation) -> Relation:
        expressions = Expressions(source.columns)
        match kind:
            case "PROJECTION":
                return self._select(map(expressions.term, node["expressions"]), source.sql)
            case "FILTER":
                condition = " AND ".join(map(expressions.sql, node.get("expressions", ()))) or "true"
                return self._select(source.columns, f"{source.sql} WHERE {condition}")
            case "ORDER_BY":
                return self._select(source.columns, f"{source.sql} ORDER BY {expressions.order(node['orders'])}")
            case "LIMIT":
                return self._select(source.columns, source.sql + _limits(node))
            case "DISTINCT" if {*map(expressions.term, node["distinct_targets"])} == {*source.columns}:
                return self._select(source.columns, source.sql, "DISTINCT ")
            case "WINDOW":
                windows = [window(each, expressions) for each in node["expressions"]]
                return self._select([*source.columns, *windows], source.sql)
            case "AGGREGATE_AND_GROUP_BY":
                return self._group(node, source)
        raise _refusal(kind)

    def _group(self, node: Node, source: Relation) -> Relation:
        """Each grouping set is a SELECT, because Spark's GROUPING SETS give no total for an empty input."""
        width = len(source.columns)
        source = self._select(
            [*source.columns, *map(Expressions(source.columns).term, node.get("groups", ()))], source.sql
        )
        keys, expressions = source.columns[width:], Expressions(source.columns)
        aggregates = [aggregate(each, expressions) for each in node.get("expressions", ())]
        parts = []
        for chosen in node.get("grouping_sets") or [range(len(keys))]:
            terms = [key if i in chosen else null(key.type) for i, key in enumerate(keys)]
            terms += aggregates
            for arguments in node.get("grouping_functions", ()):
                bits = sum(1 << bit for bit, i in enumerate(reversed(arguments)) if i not in chosen)
                terms.append(Term(f"{bits}L", "BIGINT"))
            # HAVING makes it an aggregation even if it has neither keys nor aggregates.
            ending = f"GROUP BY {', '.join(keys[i].sql for i in chosen)}" if chosen else "HAVING count(1) >= 0"
            parts.append(self._select(terms, f"{source.sql} {ending}"))
        return _combine("UNION ALL", parts)

    def _join(self, node: Node, left: Relation, right: Relation) -> Relation:
        kind, columns = node["join_type"], [*left.columns, *right.columns]
        if kind == "MARK":
            return self._mark(node, left, right)
        if kind not in _JOINS:
            raise RefusedError("a correlated subquery" if kind == "SINGLE" else f"a join of the type {kind}")
        conditions = [Expressions(columns).sql(node["condition"])] if node.get("condition") else []
        for each in node.get("conditions", ()):
            if each["comparison"] == "INVALID":
                conditions.append(Expressions(columns).sql(each["left"]))
            else:
                sides = Expressions(left.columns).sql(each["left"]), Expressions(right.columns).sql(each["right"])
                conditions.append(COMPARISONS[each["comparison"]].format(*sides))
        joined = f"{left.sql} {kind} JOIN {right.sql} ON {' AND '.join(conditions)}"
        return self._select(left.columns if kind in {"SEMI", "ANTI"} else columns, joined)

    def _mark(self, node: Node, left: Relation, right: Relation) -> Relation:
        """IN or EXISTS with a subquery: the left rows, each with whether the subquery has a match."""
        conditions = node.get("conditions", [])
        comparisons = [each["comparison"] for each in conditions]
        is_in = comparisons == ["COMPARE_EQUAL"]
        if not is_in and set(comparisons) != {"COMPARE_NOT_DISTINCT_FROM"}:
            raise RefusedError("a comparison with a subquery that is correlated or has several columns")
        sought = [Expressions(left.columns).sql(each["left"]) for each in conditions]
        offered = [Expressions(right.columns).term(each["right"]) for each in conditions]
        keys = self._select([*offered, Term("true", "BOOLEAN")], right.sql, "DISTINCT ")
        matches = " AND ".join(
            COMPARISONS[comparison].format(value, key.sql)
            for comparison, value, key in zip(comparisons, sought, keys.columns, strict=False)
        )
        joined, mark = f"{left.sql} LEFT JOIN {keys.sql} ON {matches}", f"{keys.columns[-1].sql} IS NOT NULL"
        if is_in:
            # Null for an empty subquery; otherwise whether it has a null.
            nulls = self._select([Term(f"max({offered[0].sql} IS NULL)", "BOOLEAN")], right.sql)
            has_null = nulls.columns[0].sql
            joined += f" CROSS JOIN {nulls.sql}"
            is_absent = f"{has_null} IS NULL OR NOT {has_null} AND {sought[0]} IS NOT NULL"
            mark = f"CASE WHEN {mark} THEN true WHEN {is_absent} THEN false END"
        return self._select([*left.columns, Term(mark, "BOOLEAN")], joined)


def _combine(operator: str, sources: Sequence[Relation]) -> Relation:
    return Relation(f"({f' {operator} '.join(source.sql for source in sources)})", sources[0].columns)


def _limits(node: Node) -> str:
    limit, offset = _count("LIMIT", node["limit_val"]), _count("OFFSET", node["offset_val"]) or 0
    if limit is None:
        # In a subquery Spark would skip the rows after a shuffle, which loses their order.
        raise RefusedError("OFFSET without LIMIT")
    if limit + offset > _LIMIT_MAX:
        raise RefusedError(f"a LIMIT beyond row {_LIMIT_MAX:,}", "leave it out, or make it smaller")
    return f" LIMIT {limit} OFFSET {offset}" if offset else f" LIMIT {limit}"


def _count(word: str, value: Node) -> int | None:
    if value["type"] not in {"UNSET", "CONSTANT_VALUE"}:
        raise RefusedError(f"{word} that is not a constant")
    return None if value["type"] == "UNSET" else int(value["constant_integer"])


def _refusal(kind: str) -> RefusedError:
    names = {"GET": "a table function such as UNNEST", "DISTINCT": "DISTINCT with an order by other columns"}
    return RefusedError(names.get(kind, f"the operator {kind}"))
