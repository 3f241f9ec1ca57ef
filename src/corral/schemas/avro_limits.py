"""Limits the Avro values whose cost the size of the data does not bound.

fastavro has no limits: a few bytes can state an array of 2^50 nulls, and its compiled reader follows a recursive type
until the process crashes. Only the parts of a schema that allow this get a check, so other records cost nothing more.
"""

from __future__ import annotations

import threading
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.system.documents import LimitError, NestingError

if TYPE_CHECKING:
    from collections.abc import Callable

HOOK: Final = "corral"
"""The logical type under which fastavro calls Corral. Other users of the library are not affected."""
EMPTY_VALUES_MAX: Final = 100_000
"""For the values of one record that take no bytes: nulls in arrays, and records that have only such fields."""
LEVELS_MAX: Final = 4_000
"""Each record, union, array, map and recursive reference is a level, and takes about 1 KiB of the stack's 8 MiB."""
SCALE_MAX: Final = 20_000
"""For a decimal, which is written with all its digits after the point. PostgreSQL allows a scale of 16,383."""
_FREE_VALUES: Final = 16
"""Up to this many empty values are not counted if they come with at least one byte, as the null of a union does."""
_INNER: Final = {"array": ("items",), "map": ("values",)}


class _Shape(NamedTuple):
    levels: int
    """Down to the deepest value, or to a reference to a recursive type."""
    empty_values: int
    """Of how many values the type consists if it takes no bytes, otherwise 0."""
    is_recursive: bool = False
    """Whether it leads to a type that contains itself."""


_RECURSIVE: Final = _Shape(1, 0, is_recursive=True)


class _Usage(threading.local):
    extra_levels = 0
    """How much deeper the current value is in the data than its type's definition is in the schema."""
    empty_values = 0


class RecordLimits:
    """Adds checks to a schema that defines each named type at its first use. They raise LimitError."""

    def __init__(self, schema: Any) -> None:
        """Raises LimitError if the schema is too deep without any recursion."""
        self._usage = _Usage()
        self._shapes = {"null": _Shape(0, 1)}
        self._depths: dict[str, int] = {}
        self.checks = 0
        schema, shape = self._visit(schema, 0)
        self.schema = self._counted(schema, shape.empty_values - _FREE_VALUES)
        if shape.levels > LEVELS_MAX:
            raise NestingError(LEVELS_MAX)

    def begin_record(self) -> None:
        """Call this before each record, if there are ``checks``."""
        self._usage.extra_levels = self._usage.empty_values = 0

    def _visit(self, node: Any, depth: int) -> tuple[Any, _Shape]:
        if isinstance(node, str):
            shape = self._shapes.get(node, _Shape(0, 0))
            if shape.is_recursive:
                return self._reference(node, depth), _RECURSIVE
            return node, shape
        kind = "union" if isinstance(node, list) else node["type"]
        is_record = kind in ("record", "error")
        if is_record:
            # Until its fields are known, any reference to it comes from within.
            self._shapes[node["name"]], self._depths[node["name"]] = _RECURSIVE, depth
            inner = [member["type"] for member in node["fields"]]
        else:
            inner = node if kind == "union" else [node[key] for key in _INNER.get(kind, ())]
        # A comprehension would take a further stack frame for each level.
        parts = list(map(self._visit, inner, repeat(depth + 1)))
        is_empty = kind == "null" or (kind == "fixed" and not node["size"])
        is_empty |= is_record and all(shape.empty_values for _, shape in parts)
        empty_values = sum(shape.empty_values for _, shape in parts)
        shape = _Shape(
            max((1 + shape.levels for _, shape in parts), default=0),
            1 + empty_values if is_empty else 0,
            any(shape.is_recursive for _, shape in parts),
        )
        if is_record or kind == "fixed":
            self._shapes[node["name"]] = shape
        if is_empty:
            # Whatever contains it counts it as a whole.
            return node, shape
        if is_record:
            fields = [member | {"type": each} for member, (each, _) in zip(node["fields"], parts, strict=True)]
            if empty_values:
                first = next(member for member, (_, part) in zip(fields, parts, strict=True) if part.empty_values)
                first["type"] = self._counted(first["type"], empty_values - _FREE_VALUES)
            return node | {"fields": fields}, shape
        free = 0 if kind == "array" else _FREE_VALUES
        checked = [self._counted(each, part.empty_values - free) for each, part in parts]
        return checked if kind == "union" else node | dict(zip(_INNER.get(kind, ()), checked, strict=True)), shape

    def _counted(self, node: Any, empty_values: int) -> Any:
        if empty_values <= 0:
            return node
        usage = self._usage

        def count(_: None) -> None:
            usage.empty_values += empty_values
            if usage.empty_values > EMPTY_VALUES_MAX:
                raise LimitError(f"it has more than {EMPTY_VALUES_MAX:,} values that take no bytes")

        return self._between(count, node, lambda fields: fields["value"])

    def _reference(self, name: str, depth: int) -> Any:
        usage, shapes, defined_at = self._usage, self._shapes, self._depths[name]
        step = depth + 1 - defined_at

        def enter(_: None) -> None:
            usage.extra_levels += step
            if usage.extra_levels + defined_at + shapes[name].levels > LEVELS_MAX:
                raise NestingError(LEVELS_MAX)

        def leave(fields: dict[str, Any]) -> Any:
            usage.extra_levels -= step
            return fields["value"]

        return self._between(enter, name, leave)

    def _between(self, before: Callable[[None], None], node: Any, after: Callable[[dict[str, Any]], Any]) -> Any:
        """A type with the encoding of ``node``. fastavro calls a hook only after a value, so a null comes first."""
        self.checks += 1
        first = {"name": "before", "type": {"type": "null", "logicalType": HOOK, HOOK: before}}
        fields = [first, {"name": "value", "type": node}]
        name = f"_CorralCheck{self.checks}"
        return {"type": "record", "name": name, "fields": fields, "logicalType": HOOK, HOOK: after}
