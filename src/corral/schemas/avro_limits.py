"""Limits the Avro values whose cost the size of the data does not bound.

fastavro has no limits: a few bytes can state an array of 2^50 nulls, and its compiled reader follows a recursive type
until the process crashes. Only the parts of a schema that allow this get a check, so other records cost nothing more.
"""

from __future__ import annotations

import threading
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
_FEW_VALUES: Final = 16
_INNER: Final = {"array": ("items",), "map": ("values",)}


class _Shape(NamedTuple):
    levels: int
    """Down to the deepest value, or to a reference that is recursive."""
    empty_values: int
    """Of how many values the type consists if it takes no bytes, otherwise 0."""
    recursive_levels: int = 0
    """Down to the deepest reference that is recursive; 0 without one. Only these levels add up."""


class _Usage(threading.local):
    levels = 0
    empty_values = 0


class RecordLimits:
    """Adds checks to a schema that defines each named type at its first use. They raise LimitError."""

    def __init__(self, schema: Any) -> None:
        """Raises LimitError if the schema is too deep without any recursion."""
        self._usage = _Usage()
        self._shapes = {"null": _Shape(0, 1)}
        self._unfinished: set[str] = set()
        self.checks = 0
        schema, shape = self._visit(schema)
        self.schema = self._counted(schema, shape)
        self._root_levels = shape.levels
        if shape.levels > LEVELS_MAX:
            raise NestingError(LEVELS_MAX)

    def begin_record(self) -> None:
        """Call this before each record, if there are ``checks``."""
        self._usage.levels, self._usage.empty_values = self._root_levels, 0

    def _visit(self, node: Any) -> tuple[Any, _Shape]:
        if isinstance(node, str):
            if node in self._unfinished:
                return self._recursive(node), _Shape(1, 0, 1)
            return node, self._shapes.get(node, _Shape(0, 0))
        kind = "union" if isinstance(node, list) else node["type"]
        is_record = kind in ("record", "error")
        if is_record:
            self._unfinished.add(node["name"])
            inner = [member["type"] for member in node["fields"]]
        else:
            inner = node if kind == "union" else [node[key] for key in _INNER.get(kind, ())]
        # A comprehension would take a further stack frame for each level.
        parts = list(map(self._visit, inner))
        is_empty = kind == "null" or (kind == "fixed" and not node["size"])
        is_empty |= is_record and all(shape.empty_values for _, shape in parts)
        shape = _Shape(
            max((1 + shape.levels for _, shape in parts), default=0),
            1 + sum(shape.empty_values for _, shape in parts) if is_empty else 0,
            max((1 + shape.recursive_levels for _, shape in parts if shape.recursive_levels), default=0),
        )
        if is_record or kind == "fixed":
            self._unfinished.discard(node["name"])
            self._shapes[node["name"]] = shape
        if is_empty:
            # Whatever contains it counts it as a whole.
            return node, shape
        checked = [self._counted(*part, is_repeated=kind == "array") for part in parts]
        if is_record:
            fields = [member | {"type": each} for member, each in zip(node["fields"], checked, strict=True)]
            return node | {"fields": fields}, shape
        return checked if kind == "union" else node | dict(zip(_INNER.get(kind, ()), checked, strict=True)), shape

    def _counted(self, node: Any, shape: _Shape, *, is_repeated: bool = False) -> Any:
        # A few empty values, such as the null of a union, come with at least one byte of what contains it.
        if shape.empty_values <= (0 if is_repeated else _FEW_VALUES):
            return node
        usage = self._usage

        def count(_: None) -> None:
            usage.empty_values += shape.empty_values
            if usage.empty_values > EMPTY_VALUES_MAX:
                raise LimitError(f"it has more than {EMPTY_VALUES_MAX:,} values that take no bytes")

        return self._between(count, node, lambda fields: fields["value"])

    def _recursive(self, name: str) -> Any:
        usage, shapes = self._usage, self._shapes

        def enter(_: None) -> None:
            if usage.levels + shapes[name].levels > LEVELS_MAX:
                raise NestingError(LEVELS_MAX)
            usage.levels += shapes[name].recursive_levels

        def leave(fields: dict[str, Any]) -> Any:
            usage.levels -= shapes[name].recursive_levels
            return fields["value"]

        return self._between(enter, name, leave)

    def _between(self, before: Callable[[None], None], node: Any, after: Callable[[dict[str, Any]], Any]) -> Any:
        """A type with the encoding of ``node``. fastavro calls a hook only after a value, so a null comes first."""
        self.checks += 1
        first = {"name": "before", "type": {"type": "null", "logicalType": HOOK, HOOK: before}}
        fields = [first, {"name": "value", "type": node}]
        name = f"_CorralCheck{self.checks}"
        return {"type": "record", "name": name, "fields": fields, "logicalType": HOOK, HOOK: after}
