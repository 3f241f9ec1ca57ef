"""Checks a JSON value against an Avro schema, and converts it to what fastavro writes.

fastavro alone would drop unknown fields, truncate numbers and times, and not say which field is wrong.
"""

from __future__ import annotations

import contextlib
import datetime
import math
import struct
import uuid
from decimal import Decimal
from typing import Any, Final

from corral.schemas.json_values import Cell, parse_json

_BITS: Final = {"int": 31, "long": 63}
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
_NAMED: Final = ("record", "error", "enum", "fixed")


class MismatchError(ValueError):
    """A value does not fit its type."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path or 'the value'} {problem}")
        self.path = path


def to_avro(value: Any, schema: Any, named: dict[str, Any], path: str = "") -> Any:
    """``schema`` is parsed, and ``named`` has its named types. Raises MismatchError."""
    if isinstance(schema, list):
        return _to_union(value, schema, named, path)
    if isinstance(schema, str):
        schema = named.get(schema) or {"type": schema}
    kind, logical = schema["type"], schema.get("logicalType", "")
    try:
        if isinstance(value, Cell):
            value = _read_cell(value, kind, logical)
        if (converted := _to_logical(value, logical, schema)) is not None:
            return converted
        match kind, value:
            case "array", list():
                return [to_avro(item, schema["items"], named, f"{path}[{n}]") for n, item in enumerate(value)]
            case "map", dict():
                return {key: to_avro(item, schema["values"], named, _join(path, key)) for key, item in value.items()}
            case "record" | "error", dict():
                return _to_record(value, schema, named, path)
        return _to_scalar(value, kind, schema)
    except MismatchError:
        raise
    except (ValueError, ArithmeticError):
        raise MismatchError(path, f"is {_show(value)}, but must be {_describe(schema)}") from None


def _to_scalar(value: Any, kind: str, schema: dict[str, Any]) -> Any:
    """Raises ValueError or ArithmeticError if the value does not fit."""
    match kind, value:
        case ("null", None) | ("boolean", bool()):
            return value
        case "string", str():
            value.encode()
            return value
        case "enum", str() if value in schema["symbols"]:
            return value
        case "int" | "long", int() | Decimal() if not isinstance(value, bool):
            if -(1 << _BITS[kind]) <= value < 1 << _BITS[kind] and value == int(value):
                return int(value)
        case "float" | "double", int() | float() | Decimal() if not isinstance(value, bool):
            struct.pack("<f" if kind == "float" else "<d", float(value))
            if isinstance(value, float) or math.isfinite(value):
                return float(value)
        case "float" | "double", str() if value in _NOT_FINITE:
            return float(value)
        case "bytes" | "fixed", str() if len(value) == schema.get("size", len(value)):
            return value.encode("iso-8859-1")
    raise ValueError


def _read_cell(cell: Cell, kind: str, logical: str) -> Any:
    if kind == "null":
        return cell or None
    if kind == "boolean":
        return {"true": True, "false": False}.get(cell.strip().lower(), cell)
    if kind in ("string", "enum", "bytes", "fixed"):
        return str(cell)
    # A number in a column of dates is a spreadsheet's serial number or 20260131, not days since 1970.
    if logical != "date":
        with contextlib.suppress(ValueError):
            return parse_json(cell)
    return cell.strip()


def _to_logical(value: Any, logical: str, schema: dict[str, Any]) -> Any:
    """None if the value is not in the form of a logical type. Raises ValueError if digits would be lost."""
    if logical == "decimal":
        if not isinstance(value, (str, int, Decimal)) or isinstance(value, bool):
            raise ValueError
        number, scale = Decimal(value), schema.get("scale", 0)
        if not number.is_finite() or (number and number.adjusted() + scale >= schema["precision"]):
            raise ValueError
        scaled = Decimal(f"{number:.{scale}f}")
        if scaled != number:
            raise ValueError
        return scaled
    if not isinstance(value, str):
        return None
    if logical == "uuid" and schema["type"] == "string":
        uuid.UUID(value)
    if logical == "date":
        return datetime.date.fromisoformat(value)
    kind, _, unit = logical.rpartition("-")
    if kind not in ("time", "timestamp", "local-timestamp") or unit not in ("millis", "micros"):
        return None
    moment = datetime.time.fromisoformat(value) if kind == "time" else datetime.datetime.fromisoformat(value)
    if (moment.tzinfo is not None) != (kind == "timestamp") or (unit == "millis" and moment.microsecond % 1000):
        raise ValueError
    return moment


def _to_record(value: dict[str, Any], schema: dict[str, Any], named: dict[str, Any], path: str) -> dict[str, Any]:
    fields = {field["name"]: field for field in schema["fields"]}
    if unknown := value.keys() - fields.keys():
        raise MismatchError(_join(path, min(unknown)), f"is not a field of {schema['name']}: {', '.join(fields)}")
    record = {}
    for name, field in fields.items():
        is_optional = isinstance(field["type"], list) and "null" in field["type"]
        if name not in value and "default" not in field and not is_optional:
            raise MismatchError(_join(path, name), "is missing")
        record[name] = to_avro(value.get(name, field.get("default")), field["type"], named, _join(path, name))
    return record


def _to_union(value: Any, union: list[Any], named: dict[str, Any], path: str) -> tuple[str, Any]:
    """The first branch that fits, or the one that the value names as in Avro's JSON: ``{"string": "a"}``."""
    branches = {_branch_name(branch): branch for branch in union}
    if isinstance(value, Cell) and not value and "null" in branches:
        value = None
    errors = []
    # A branch that rounds comes after those that do not.
    for name in sorted(branches, key=lambda name: {"double": 1, "float": 2}.get(name, 0)):
        try:
            return name, to_avro(value, branches[name], named, path)
        except MismatchError as error:
            errors.append(error)
    if isinstance(value, dict) and len(value) == 1:
        ((name, inner),) = value.items()
        if name in branches:
            return name, to_avro(inner, branches[name], named, path)
    if deeper := [error for error in errors if error.path != path]:
        raise deeper[0]
    raise MismatchError(path, f"is {_show(value)}, but must be {' or '.join(map(_describe, union))}")


def _branch_name(branch: Any) -> str:
    return str(branch if isinstance(branch, str) else branch["name" if branch["type"] in _NAMED else "type"])


def _describe(schema: Any) -> str:
    if isinstance(schema, str):
        return schema
    logical = schema.get("logicalType", "")
    if logical == "decimal":
        return f"a decimal of {schema['precision']} digits, {schema.get('scale', 0)} of them after the point"
    if logical == "date":
        return "a date such as 2026-01-31"
    if logical.startswith("timestamp"):
        return f"{logical}: a number, or a time with its offset such as 2026-01-31T12:00:00Z"
    if schema["type"] == "enum":
        return f"one of {', '.join(schema['symbols'])}"
    return str(logical or _branch_name(schema))


def _join(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _show(value: Any) -> str:
    if isinstance(value, (dict, list)):
        return "an object" if isinstance(value, dict) else "an array"
    return repr(value[:40]) if isinstance(value, str) else "null" if value is None else str(value).lower()[:40]
