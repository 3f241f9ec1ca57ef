"""Aggregate functions and window functions of DuckDB's plans as Spark SQL."""

from __future__ import annotations

from typing import Final

from corral.timeline.spark.expressions import Expressions, function_name
from corral.timeline.spark.values import Node, RefusedError, Term, constant_of, spark_type, type_of

_SAME: Final = frozenset(["count", "min", "max", "bit_and", "bit_or", "bit_xor", "bool_and", "bool_or"])
_OF_DOUBLES: Final = frozenset(["sum", "avg", "var_pop", "var_samp", "stddev_pop", "stddev_samp"])
_RANKS: Final = {
    "WINDOW_ROW_NUMBER": "row_number",
    "WINDOW_RANK": "rank",
    "WINDOW_RANK_DENSE": "dense_rank",
    "WINDOW_PERCENT_RANK": "percent_rank",
    "WINDOW_CUME_DIST": "cume_dist",
}
_BOUNDS: Final = {
    "UNBOUNDED_PRECEDING": "UNBOUNDED PRECEDING",
    "UNBOUNDED_FOLLOWING": "UNBOUNDED FOLLOWING",
    "CURRENT_ROW_ROWS": "CURRENT ROW",
    "CURRENT_ROW_RANGE": "CURRENT ROW",
}
_OFFSETS: Final = {"EXPR_PRECEDING_ROWS": "PRECEDING", "EXPR_FOLLOWING_ROWS": "FOLLOWING"}


def aggregate(node: Node, expressions: Expressions) -> Term:
    """A call of an aggregate function. Raises RefusedError."""
    if node.get("state_export", "NONE") != "NONE":
        raise RefusedError("a sketch")
    sql = _call(node, expressions, node.get("filter"), is_distinct=node["aggregate_type"] == "DISTINCT")
    return _typed(sql, node)


def window(node: Node, expressions: Expressions) -> Term:
    """A call of a function with OVER. Raises RefusedError."""
    kind, arguments = node["type"], node.get("children", [])
    if node.get("distinct") or node.get("ignore_nulls") or node["exclude_clause"] != "NO_OTHER":
        raise RefusedError("a window function with DISTINCT, IGNORE NULLS or EXCLUDE")
    frame = ""
    if kind in _RANKS:
        call = f"{_RANKS[kind]}()"
    elif kind == "WINDOW_NTILE":
        call = f"ntile({constant_of(arguments[0], 'an argument of NTILE')})"
    elif kind in {"WINDOW_LAG", "WINDOW_LEAD"}:
        value, default = expressions.sql(arguments[0]), expressions.sql(arguments[2])
        call = f"{kind.removeprefix('WINDOW_')}({value}, {constant_of(arguments[1], 'an offset')}, {default})"
    elif kind in {"WINDOW_FIRST_VALUE", "WINDOW_LAST_VALUE"}:
        call, frame = f"{kind.removeprefix('WINDOW_')}({expressions.sql(arguments[0])})", _frame(node)
    elif kind == "WINDOW_AGGREGATE":
        call, frame = _call(node, expressions, node.get("filter_expr"), is_distinct=False), _frame(node)
    else:
        raise RefusedError(f"the function {kind}")
    partition = ", ".join(map(expressions.sql, node.get("partitions", ())))
    # Spark wants an order for ranks and frames. With a constant, all rows are peers.
    order = expressions.order(node.get("orders", ())) or "true"
    return _typed(f"{call} OVER ({partition and f'PARTITION BY {partition} '}ORDER BY {order}{frame})", node)


def _typed(sql: str, node: Node) -> Term:
    return Term(f"CAST({sql} AS {spark_type(type_of(node))})", type_of(node))


def _call(node: Node, expressions: Expressions, condition: Node | None, *, is_distinct: bool) -> str:
    name = function_name(node)
    if name == "approx_count_distinct":
        raise RefusedError(
            "an approximate distinct count",
            "write COUNT(DISTINCT …) and SET useApproximateCountDistinct = false",
        )
    if node.get("order_bys") or node.get("arg_orders"):
        raise RefusedError(f"the aggregate function {name} with an order")
    types = [type_of(each) for each in node.get("children", ())]
    values = [expressions.sql(each) for each in node.get("children", ())] or ["1"]
    if condition is not None:
        # Spark has no FILTER in windows. All functions below but `first` skip rows whose last argument is null.
        values[-1] = f"CASE WHEN {expressions.sql(condition)} THEN {values[-1]} END"
    distinct = "DISTINCT " if is_distinct else ""
    match (name, *types):
        case ("count_star" | "count",):
            return f"count({values[0]})"
        case ("sum", "INTEGER" | "BIGINT"):
            # As in DuckDB, a partial sum may exceed 64 bits.
            return f"sum({distinct}CAST({values[0]} AS DECIMAL(28,0)))"
        case (_, kind) if name in _SAME or (name in _OF_DOUBLES and kind == "DOUBLE"):
            return f"{name}({distinct}{values[0]})"
        case ("any_value", _):
            return f"first({values[0]}, true)"
        case ("first", _) if condition is None:
            return f"first({values[0]})"
        case ("arg_min_null" | "arg_max_null", _, _):
            return f"{name[4:7]}_by({values[0]}, {values[1]})"
        case ("arg_min" | "arg_max", _, _):
            return f"{name[4:7]}_by({values[0]}, CASE WHEN {values[0]} IS NOT NULL THEN {values[1]} END)"
    raise RefusedError(f"the aggregate function {name}({', '.join(types)})")


def _frame(node: Node) -> str:
    bounds = []
    for side in ("start", "end"):
        if node[side] in _OFFSETS:
            bounds.append(f"{constant_of(node[f'{side}_expr'], 'a bound of a window')} {_OFFSETS[node[side]]}")
        elif node[side] in _BOUNDS:
            bounds.append(_BOUNDS[node[side]])
        else:
            raise RefusedError("a window frame with GROUPS, or with RANGE and an offset")
    unit = "RANGE" if "CURRENT_ROW_RANGE" in {node["start"], node["end"]} else "ROWS"
    return f" {unit} BETWEEN {bounds[0]} AND {bounds[1]}"
