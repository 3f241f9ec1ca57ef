"""A statement that groups rows, put together piece by piece.

It has three levels, so that the names of users never meet ours::

    SELECT results FROM (SELECT keys, aggregates FROM (SELECT inputs FROM rows WHERE …) GROUP BY keys)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.timeline.expressions.multi_value import Explosion
from corral.timeline.expressions.scope import Scope, Value
from corral.timeline.expressions.values import plain

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.timeline.native_queries.aggregators import Aggregate
    from corral.timeline.native_queries.source import Rows


class Aggregation:
    """Keys, aggregates and results, each under the name that the answer gives it."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.keys: dict[str, Value] = {}
        self.aggregates: dict[str, Aggregate] = {}
        self.results: dict[str, Value] = {}
        """What a row of the answer has beside its keys: aggregates first, then post-aggregators."""
        self._explosion = Explosion()
        self._inputs: dict[str, str] = {}
        self._computed: dict[str, str] = {}

    def add_key(self, name: str, value: Value) -> None:
        """Group by a value."""
        self.keys[name] = Value(self.add_input(self._explosion.bind(self._explosion.add(value.sql))), value.type)

    def add_input(self, sql: str) -> str:
        """Compute something for each row, and return its name."""
        return self._inputs.setdefault(sql, f"i{len(self._inputs)}")

    def reads(self, column: Value) -> bool:
        """Whether a key or an aggregate uses a column of the rows."""
        return any(column.sql in sql for sql in self._inputs)

    def add_aggregate(self, sql: str) -> str:
        """Compute something for each group, from inputs, and return its name."""
        return self._computed.setdefault(sql, f"a{len(self._computed)}")

    def result_scope(self) -> Scope:
        """The names that post-aggregators, conditions and orders can use."""
        return Scope({**self.keys, **self.results}, self.rows.scope.parameters)

    def statement(self, condition: str, grouping: Sequence[Sequence[str]] | None = None) -> str:
        """The SELECT. Its columns are the keys and the results, in their order, under the names ``c0``, ``c1``, ….

        ``grouping`` has the names of keys for each subtotal. The place of a row's subtotal is then the last column.
        """
        inputs = ", ".join(f"{sql} AS {name}" for sql, name in self._inputs.items()) or "1"
        rows = f"SELECT {inputs} FROM {self.rows.source.sql}{self._explosion.joins} WHERE {condition}"
        names = list(dict.fromkeys(key.sql for key in self.keys.values()))
        computed = [*names, *(f"{sql} AS {name}" for sql, name in self._computed.items())]
        # Times become numbers here, once for each group.
        columns = [plain(column) for column in (*self.keys.values(), *self.results.values())]
        selected = [f"{column.sql} AS c{i}" for i, column in enumerate(columns)]
        ending = f" GROUP BY {', '.join(names)}" if names else ""
        if grouping is not None and names:
            sets = [[self.keys[name].sql for name in each] for each in grouping]
            marks = [sum(1 << i for i, name in enumerate(reversed(names)) if name not in each) for each in sets]
            mark = f"grouping({', '.join(names)})"
            computed.append(f"list_position({marks}, {mark}) AS place")
            selected.append("place")
            # DuckDB must know every key from some set, so there is always one with all of them.
            texts = [f"({', '.join(each)})" for each in ([] if 0 in marks else [names]) + sets]
            ending = f" GROUP BY GROUPING SETS ({', '.join(texts)})" + ("" if 0 in marks else f" HAVING {mark} > 0")
        groups = f"SELECT {', '.join(computed) or 'count(*)'} FROM ({rows}) AS rows{ending}"
        return f"SELECT {', '.join(selected) or '1'} FROM ({groups}) AS groups"

    def column(self, name: str) -> Value | None:
        """A key or a result, as a column of the statement."""
        for i, (known, value) in enumerate([*self.keys.items(), *self.results.items()]):
            if known == name:
                return Value(f"c{i}", plain(value).type)
        return None

    def answer_scope(self) -> Scope:
        """The columns of the statement, for conditions and orders around it."""
        names = [*self.keys, *self.results]
        columns = {name: column for name in names if (column := self.column(name)) is not None}
        return Scope(columns, self.rows.scope.parameters)


def cell(value: Any) -> Any:
    """A value as JSON can have it: Druid writes what is not a finite number as text."""
    if isinstance(value, float) and not -float("inf") < value < float("inf"):
        return "NaN" if value != value else "Infinity" if value > 0 else "-Infinity"
    return value
