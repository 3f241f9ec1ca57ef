"""Converts a Protobuf message to plain values."""

from __future__ import annotations

import enum
from typing import Any

from corral.schemas.decimals import decimal_text


class View(enum.StrEnum):
    """Which fields the result has, and under which names."""

    DISPLAY = "display"
    """Protobuf's JSON mapping with the schema's field names. 64-bit integers are strings."""
    VALUES = "values"
    """For computing: integers are numbers, and proto3 fields that are 0, false or empty are present."""
    DRUID = "druid"
    """As Druid reads it: JSON names (``userName``), integers as numbers, and no field that has its default."""


def to_dict(message: Any, pool: Any, view: View) -> Any:
    """The fields of a message. ``pool`` has the types that an ``Any`` field can contain."""
    from google.protobuf import json_format

    fields = json_format.MessageToDict(
        message,
        always_print_fields_with_no_presence=view is View.VALUES,
        preserving_proto_field_name=view is not View.DRUID,
        descriptor_pool=pool,
    )
    return fields if view is View.DISPLAY else _restore_numbers(message, fields, view)


def _restore_numbers(original: Any, mapped: Any, view: View) -> Any:
    """Undo the JSON mapping where it has turned a number into a string."""
    descriptor = getattr(original, "DESCRIPTOR", None)
    if descriptor is None:
        if isinstance(mapped, list):
            return [_restore_numbers(*pair, view) for pair in zip(original, mapped, strict=True)]
        if isinstance(mapped, dict):
            return {
                name: _restore_numbers(value, mapped[name], view)
                for key, value in original.items()
                for name in [str(key).lower() if isinstance(key, bool) else str(key)]
            }
        return original if type(original) is int and mapped == str(original) else mapped
    if descriptor.full_name == "confluent.type.Decimal":
        return decimal_text(original.value, original.scale)
    if descriptor.full_name in ("google.protobuf.Int64Value", "google.protobuf.UInt64Value"):
        return original.value
    if not descriptor.full_name.startswith("google.protobuf."):
        for field in descriptor.fields:
            name = field.json_name if view is View.DRUID else field.name
            if name in mapped:
                mapped[name] = _restore_numbers(getattr(original, field.name), mapped[name], view)
    return mapped
