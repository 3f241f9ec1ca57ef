"""The JSON form of values that a schema decodes and encodes. Decoding and then encoding changes no value."""

from __future__ import annotations

import datetime
import json
import math
from decimal import Decimal
from typing import Any


class Cell(str):
    """Text from a CSV file. The schema decides whether it is a string, a number, a boolean, null or JSON."""

    __slots__ = ()


def parse_json(text: str | bytes) -> Any:
    """A value to encode. Numbers with a fraction are Decimal, so that they keep their digits. Raises ValueError."""
    try:
        return json.loads(text, parse_float=Decimal)
    except (RecursionError, ArithmeticError):
        raise ValueError("it is nested too deeply, or a number is too large") from None


def to_plain(value: Any) -> Any:
    """A decoded value in JSON's types.

    Decimals are strings, times are ISO 8601, and each byte is the character with its number, as in Avro's JSON.
    """
    if isinstance(value, dict):
        return {name: to_plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return [to_plain(item) for item in value]
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, bytes):
        return value.decode("iso-8859-1")
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    return f"{value:f}" if isinstance(value, Decimal) else str(value)


def to_json(value: Any, indent: int | None = None) -> str:
    """A decoded value as JSON text, which :func:`parse_json` reads for encoding it again."""
    return json.dumps(to_plain(value), ensure_ascii=False, indent=indent)
