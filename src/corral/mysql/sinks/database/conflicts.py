"""Rows of the target that are not as the source had them, because somebody has changed them there."""

from __future__ import annotations

import json
import logging
from typing import TYPE_CHECKING, Any

from corral.mysql.binlog.tables import Kind
from corral.mysql.settings import ConflictRule

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.rows import Row
    from corral.mysql.sinks.database.row_statements import RowChange, RowStatement, RowWriter

log = logging.getLogger("corral.replicator")


class Conflicts:
    """Applies changes one by one, and solves conflicts by a rule.

    The rules give the same result on both sides of a two-way copy, if one side has SOURCE and the other one TARGET, or
    both have NEWEST.
    """

    def __init__(
        self,
        rule: ConflictRule,
        column: str | None,
        read: Callable[[RowWriter, Row], dict[str, Any] | None],
        run: Callable[[RowStatement], int],
    ) -> None:
        """
        Args:
            rule: who is right.
            column: for NEWEST.
            read: gives the row of the target with the same key, and locks it.
            run: changes the target, and returns how many rows were met.
        """
        self._rule = rule
        self._column = column
        self._read = read
        self._run = run
        self.count = 0

    def apply(self, change: RowChange) -> None:
        """Do what the source has done, or what the rule says."""
        writer, before, after = change
        key = before or after
        assert key is not None
        if not writer.has_key and self._has_applied(change):
            return
        current = self._read(writer, key) if writer.has_key else None
        if _is_same(writer, current, after):
            return
        if not _is_same(writer, current, before):
            self.count += 1
            is_source = self._is_source_right(writer, current, after)
            log.warning(
                "conflict in %s: the source has changed %s to %s, and the target has %s: the %s is right",
                writer.target.name,
                _shown(writer, before),
                _shown(writer, after),
                current,
                "source" if is_source else "target",
            )
            if not is_source:
                return
        if after is None:
            self._run(writer.delete_by_key(key))
        elif current is None:
            self._run(writer.insert([after]))
        else:
            self._run(writer.overwrite(key, after))

    def _has_applied(self, change: RowChange) -> bool:
        """Do what the source has done to a table without a key, if there is such a row."""
        writer, before, after = change
        if before is None:
            return False
        statement = writer.delete(before) if after is None else writer.update(before, after)
        return statement is None or self._run(statement) > 0

    def _is_source_right(self, writer: RowWriter, current: dict[str, Any] | None, after: Row | None) -> bool:
        if self._rule is not ConflictRule.NEWEST:
            return self._rule is ConflictRule.SOURCE
        if current is None or after is None:
            # A row that one side has changed stays, although the other one has deleted it.
            return after is not None
        column = writer.target_name(self._column or "")
        ours, theirs = writer.value(after, column), current.get(column)
        if ours != theirs and None not in (ours, theirs):
            return bool(ours > theirs)
        # Both sides must decide alike.
        values = writer.values(after)
        return _ordered(values) > _ordered({name: current[name] for name in values})


def _is_same(writer: RowWriter, current: dict[str, Any] | None, row: Row | None) -> bool:
    if current is None or row is None:
        return current is None and row is None
    values = writer.values(row)
    return all(
        value == current[name] or _is_same_json(writer, name, value, current[name]) for name, value in values.items()
    )


def _is_same_json(writer: RowWriter, name: str, one: Any, other: Any) -> bool:
    """Servers write the same value in several ways."""
    column = writer.target.column(name)
    if column is None or column.kind is not Kind.JSON or one is None or other is None:
        return False
    return bool(_json_value(one) == _json_value(other))


def _json_value(text: str) -> Any:
    # The last digits of a float differ between versions.
    return json.loads(text, parse_float=lambda number: f"{float(number):.12g}")


def _ordered(values: dict[str, Any]) -> str:
    return repr(sorted(values.items()))


def _shown(writer: RowWriter, row: Row | None) -> str:
    return "nothing" if row is None else str(writer.values(row))
