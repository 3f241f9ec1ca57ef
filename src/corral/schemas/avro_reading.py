"""Prepares an Avro schema so that fastavro reads every valid value.

fastavro alone loses referenced types unless the schema is a record, refuses a schema with an invalid logical type, and
fails at values that Python's types cannot hold, such as the time 2^63 - 1.
"""

from __future__ import annotations

import contextlib
import datetime
import math
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, BinaryIO, Final, TypeAlias

from corral.schemas.avro_limits import HOOK, SCALE_MAX, RecordLimits
from corral.schemas.protobuf_values import View
from corral.system.documents import LimitError

_EPOCH: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
_LOCAL_EPOCH: Final = _EPOCH.replace(tzinfo=None)
_DAY_US: Final = 86_400_000_000
_UNITS_US: Final = {
    ("int", "date"): _DAY_US,
    ("int", "time-millis"): 1000,
    ("long", "time-micros"): 1,
    ("long", "timestamp-millis"): 1000,
    ("long", "timestamp-micros"): 1,
    ("long", "local-timestamp-millis"): 1000,
    ("long", "local-timestamp-micros"): 1,
}
"""The logical types for times, each with the type that it annotates, and the length of its unit."""
_NAMED: Final = ("record", "error", "enum", "fixed")

Time: TypeAlias = datetime.date | datetime.time | int
"""It stays a number if Python has no such date or time."""


@dataclass(slots=True)
class AvroTime:
    """A date or time in a view for computing, where its user decides between the number and the text."""

    number: int
    logical_type: str
    convert: Callable[[int], Time] = field(compare=False)
    is_number: bool = field(default=False, compare=False)

    @property
    def value(self) -> Time:
        """The date or time."""
        return self.convert(self.number)

    def __str__(self) -> str:
        # The timeline has stored primary keys in this form.
        return str(self.value)


def drop_invalid_decimal(schema: dict[str, Any]) -> dict[str, Any]:
    """An ``object_hook`` for a schema's JSON. By Avro's specification, a reader ignores an invalid logical type."""
    if schema.get("logicalType") == "decimal":
        precision, scale, size = schema.get("precision"), schema.get("scale", 0), schema.get("size")
        digits = math.log10(2) * (8 * size - 1) if isinstance(size, int) else math.inf
        if not (type(precision) is type(scale) is int and 0 <= scale <= precision and 0 < precision <= digits):
            del schema["logicalType"]
    return schema


def inline(schema: Any, named: Mapping[str, Any], view: View | None = None) -> Any:
    """A parsed schema as JSON that defines each named type at its first use.

    With a ``view``, its logical types are those of :func:`make_reader`.
    """
    defined: set[str] = set()

    def copy(node: Any) -> Any:
        if isinstance(node, list):
            return [copy(branch) for branch in node]
        if isinstance(node, str):
            return copy(named[node]) if node in named else node
        result = {key: value for key, value in node.items() if not key.startswith("__")}
        if node["type"] in _NAMED:
            if node["name"] in defined:
                return node["name"]
            defined.add(node["name"])
            if "." not in node["name"] and len(defined) > 1:
                result["namespace"] = ""
        if node["type"] in ("record", "error"):
            result["fields"] = [member | {"type": copy(member["type"])} for member in node["fields"]]
        elif inner := {"array": "items", "map": "values"}.get(node["type"]):
            result[inner] = copy(node[inner])
        if view is not None and "logicalType" in result:
            result |= {"logicalType": HOOK, HOOK: _converter(node, view)}
        return result

    return copy(schema)


def _converter(schema: Mapping[str, Any], view: View) -> Callable[[Any], Any]:
    kind, logical = schema["type"], str(schema["logicalType"])
    if unit_us := _UNITS_US.get((kind, logical)):
        convert = _time_converter(logical, unit_us)
        return convert if view is View.DISPLAY else lambda number: AvroTime(number, logical, convert)
    if logical == "decimal" and kind in ("bytes", "fixed"):
        scale = schema.get("scale", 0)
        if scale > SCALE_MAX:
            raise LimitError(f"a decimal has more than {SCALE_MAX:,} digits after the point")
        return lambda data: Decimal(f"{int.from_bytes(data, signed=True)}e{-scale}")
    return _read_uuid if (kind, logical) == ("string", "uuid") else lambda value: value


def _time_converter(logical: str, unit_us: int) -> Callable[[int], Time]:
    unit = datetime.timedelta(microseconds=unit_us)
    if logical.startswith("time-"):
        return lambda number: (_EPOCH + unit * number).time() if 0 <= number * unit_us < _DAY_US else number
    epoch = _EPOCH.date() if logical == "date" else _LOCAL_EPOCH if logical.startswith("local") else _EPOCH

    def convert(number: int) -> Time:
        try:
            return epoch + unit * number
        except OverflowError:
            return number

    return convert


def _read_uuid(text: str) -> uuid.UUID | str:
    with contextlib.suppress(ValueError):
        return uuid.UUID(text)
    return text


def make_reader(fastavro: Any, parsed: Any, named: Mapping[str, Any], view: View) -> Callable[[BinaryIO], Any]:
    """What reads one value from a stream. It raises the library's errors, and LimitError."""
    for kind in ("int", "long", "bytes", "fixed", "string", "null", "record"):
        fastavro.read.LOGICAL_READERS[f"{kind}-{HOOK}"] = lambda value, schema, _: schema[HOOK](value)
    limits = RecordLimits(inline(parsed, named, view))
    whole = limits.schema
    is_record = isinstance(whole, dict) and whole["type"] == "record"
    # The library would parse any schema but a record again for each value. One field adds no byte to the encoding.
    wrapper = {"type": "record", "name": "_CorralValue", "fields": [{"name": "value", "type": whole}]}
    record = fastavro.parse_schema(whole if is_record else wrapper, _ignore_default_error=True)
    read = fastavro.schemaless_reader
    read_value: Callable[[BinaryIO], Any] = (
        (lambda stream: read(stream, record, None)) if is_record else lambda stream: read(stream, record, None)["value"]
    )

    def read_within_limits(stream: BinaryIO) -> Any:
        limits.begin_record()
        return read_value(stream)

    return read_within_limits if limits.checks else read_value
