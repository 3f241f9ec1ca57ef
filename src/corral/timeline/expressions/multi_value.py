"""Multi-value strings, as Druid has them: an expression is computed for each value, and a filter needs one match.

Such a column is a variable in the SQL, so functions need not know of it. The name of the variable encodes the SQL of
its list. A filter, a result or a group key binds the variable, and a statement that leaves one unbound is refused.
"""

from __future__ import annotations

import re
import secrets
from typing import Final

_PREFIX: Final = f"each_{secrets.token_hex(8)}_"
"""Random, so that no literal or name in a query can pass for a variable."""
_VARIABLE: Final = re.compile(rf"{_PREFIX}([0-9a-f]+)_")
REFUSAL: Final = (
    "a multi-value dimension cannot be used here: filter or group by it, "
    "or make one value of it with MV_TO_STRING, MV_OFFSET or UNNEST(MV_TO_ARRAY(…))"
)


def each_of(values: str) -> str:
    """The variable for each value of a VARCHAR[]."""
    return f"{_PREFIX}{values.encode().hex()}_"


def is_multi_value(sql: str) -> bool:
    """Whether an expression has an unbound variable."""
    return _PREFIX in sql


def to_list(sql: str) -> str:
    """SQL for the list of an expression's results. Several dimensions give all combinations."""
    whole = _VARIABLE.fullmatch(sql)
    if whole is not None:
        return bytes.fromhex(whole[1]).decode()
    for number, encoded in enumerate(dict.fromkeys(_VARIABLE.findall(sql))):
        name = f"each_value{number}"
        body = sql.replace(f"{_PREFIX}{encoded}_", name)
        sql = f"list_transform({or_null(bytes.fromhex(encoded).decode())}, lambda {name}: {body})"
        sql = f"flatten({sql})" if number else sql
    return sql


class Explosion:
    """Repeats each row for each value of the multi-value keys of a GROUP BY."""

    def __init__(self) -> None:
        self.joins = ""
        """What follows the sources in FROM."""
        self._columns: dict[str, str] = {}

    def add(self, key: str) -> str:
        """Note a key, and return it."""
        if is_multi_value(key) and key not in self._columns:
            name = self._columns[key] = f'" exploded {len(self._columns)}"'
            self.joins += f" CROSS JOIN unnest({or_null(to_list(key))}) AS {name}({name})"
        return key

    def bind(self, sql: str) -> str:
        """Replace the keys by the columns with their single values."""
        # One key can contain another.
        for key in sorted(self._columns, key=len, reverse=True):
            sql = sql.replace(key, self._columns[key])
        return sql


def any_match(condition: str) -> str:
    """The condition that any value matches. Like OR, it is null if none does and one is unknown."""
    if not is_multi_value(condition):
        return condition
    return f"list_reduce({to_list(condition)}, lambda one, other: one OR other)"


def or_null(values: str) -> str:
    """SQL for a list in which a row without values has one null."""
    return f"(CASE WHEN len({values}) > 0 THEN {values} ELSE [NULL] END)"
