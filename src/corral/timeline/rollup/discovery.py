"""Finds dimensions in records, and the narrowest type that holds their values."""

from __future__ import annotations

import logging
import re
from typing import TYPE_CHECKING, Final

from corral.timeline.columns import Column, ColumnType, stored_types, widest_type
from corral.timeline.rollup.fields import OBJECT, Field, FieldTable, in_halves
from corral.timeline.rollup.kinds import Kind

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    import duckdb

    from corral.timeline.specification.model import Specification

log = logging.getLogger("corral.timeline")

_DISCOVERED_MAX: Final = 1000
_INTERNAL: Final = re.compile(
    r" (row|moment|key|version|partition|sent|schema|specification|input \d+|time \d+)", re.IGNORECASE
)
"""The names of the roll-up's own columns, which a record must not be able to take."""
_SHORT_TYPES: Final = {Kind.LONG: ColumnType.LONG, Kind.DOUBLE: ColumnType.DOUBLE}
_DRUID_TYPES: Final = _SHORT_TYPES | {
    Kind.BOOLEAN: ColumnType.LONG,
    Kind.LONG_TEXT: ColumnType.LONG,
    Kind.DOUBLE_TEXT: ColumnType.DOUBLE,
    Kind.OBJECT: ColumnType.JSON,
    Kind.LONGS: ColumnType.LONGS,
    Kind.DOUBLES: ColumnType.DOUBLES,
    Kind.STRINGS: ColumnType.STRINGS,
}


class Dimensions:
    """Follows the dimensions of a specification through batches."""

    def __init__(self, given: Specification) -> None:
        self._given = given
        self._is_full = False
        self.from_kafka: list[str] = []
        """The fields of Kafka that become dimensions by themselves. Headers must be named."""
        envelope = given.envelope
        if envelope is not None and given.discovers and envelope.is_discovered:
            self.from_kafka = sorted({envelope.timestamp, envelope.topic, envelope.key} - given.excluded)

    def discover(self, connection: duckdb.DuckDBPyConnection, columns: Sequence[Column]) -> dict[str, list[str]]:
        """The fields that are dimensions without being named. DuckDB's columns ignore case, so spellings share one."""
        given = self._given
        taken = {column.name.lower() for column in given.columns()}
        taken |= {name.lower() for name in stored_types(column for column in columns if column.merge is not None)}
        known = {column.name.lower(): column.name for column in columns}
        spellings: dict[str, set[str]] = {}
        computed = [transform.name for transform in given.transforms]
        for name in [*_list_keys(connection), *given.paths, *computed, *self.from_kafka]:
            if name in given.excluded or name.lower() in taken or _INTERNAL.fullmatch(name):
                continue
            if name.lower() in known or len(known) < _DISCOVERED_MAX:
                spellings.setdefault(known.setdefault(name.lower(), name), set()).add(name)
            elif not self._is_full:
                self._is_full = True
                log.warning("%s has %d columns: %s and later fields are not stored", given.name, len(known), name)
        return {name: sorted(names) for name, names in spellings.items()}

    def fit(
        self, known: Sequence[Column], table: FieldTable, spellings: Mapping[str, Sequence[str]]
    ) -> tuple[tuple[Column, ...], dict[Column, Field]]:
        """All columns, with types that hold the values of a batch, and the dimensions that the batch fills."""
        given = self._given
        fields = {column.name: table.fields[column.name] for column in given.dimensions}
        # One scan finds the kinds of all fields.
        table.kinds([*fields.values(), *(table.fields[each] for names in spellings.values() for each in names)])
        for name, names in spellings.items():
            choices = [table.fields[each] for each in names]
            if len(choices) == 1 and Kind.OBJECT not in table.kinds(choices)[0]:
                fields[name] = choices[0]
                continue
            has_value = f"NOT IN ('{Kind.NULL}', '{Kind.NULL if _keeps_objects(given) else Kind.OBJECT}')"
            texts = " ".join(f"WHEN {each.kind} {has_value} THEN {each.text}" for each in choices)
            kinds = " ".join(f"WHEN {each.kind} {has_value} THEN {each.kind}" for each in choices)
            fields[name] = Field(f"CASE {texts} END", f"CASE {kinds} ELSE '{Kind.NULL}' END")
        auto = {column.name for column in given.dimensions if column.is_auto}
        auto |= spellings.keys() if given.types_discovered else set()
        columns = {column.name: column for column in known}
        for name, found in zip(fields, table.kinds(list(fields.values())), strict=True):
            if not found:
                continue
            new = Column(name, ColumnType.LONG, is_auto=True) if name in auto else Column(name, ColumnType.STRING)
            column = columns.get(name, new)
            if name in auto:
                column = _widen(given, column, found)
            if column.type is ColumnType.STRING and not column.is_multi_value:
                column = column._replace(is_multi_value=table.has_several_values(fields[name]))
            columns[name] = column
        return tuple(columns.values()), {columns[name]: field for name, field in fields.items() if name in columns}


def _list_keys(connection: duckdb.DuckDBPyConnection) -> list[str]:
    """The top-level keys of the records in ``messages``, in the order in which they first appear."""
    keys = f"TRY(json_keys({OBJECT}))"
    # Grouping by the lists themselves takes twice as long.
    firsts = f"SELECT min(record) FROM {in_halves('messages')} GROUP BY hash({keys})"
    rows = connection.execute(f"SELECT {keys} FROM messages WHERE record IN ({firsts}) ORDER BY record").fetchall()
    return list(dict.fromkeys(key for (keys,) in rows for key in keys or () if key and "\0" not in key))


def _keeps_objects(given: Specification) -> bool:
    """Whether a discovered field that is an object becomes a JSON column, as with Druid's schema discovery."""
    return given.types_discovered and not given.is_short


def _widen(given: Specification, known: Column, kinds: Collection[Kind]) -> Column:
    """The column with a type that also holds values of these kinds. The order of the values does not matter."""
    if not known.is_auto and known.type is not ColumnType.LONG and known.type is not ColumnType.DOUBLE:
        return known
    types = _SHORT_TYPES if given.is_short else _DRUID_TYPES
    needed = {known.type, *(types.get(kind, ColumnType.STRING) for kind in kinds)}
    return known._replace(type=widest_type(needed), is_auto=True)
