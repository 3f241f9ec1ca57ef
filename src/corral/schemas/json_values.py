"""The JSON form of values that a schema decodes and encodes. Decoding and then encoding changes no value."""

from __future__ import annotations

import datetime
import json
import math
from decimal import Decimal
from typing import Any, Final

from corral.system.documents import LimitError

_TOO_DEEP: Final = "it is nested too deeply to be converted to JSON"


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
    """A decoded value in JSON's types. Raises LimitError.

    Decimals are strings, times are ISO 8601, and each byte is the character with its number, as in Avro's JSON.
    """
    try:
        return _plain(value)
    except RecursionError:
        raise LimitError(_TOO_DEEP) from None


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_plain(item) for item in value]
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
    """A decoded value as JSON text, which :func:`parse_json` reads for encoding it again. Raises LimitError."""
    try:
        return json.dumps(_plain(value), ensure_ascii=False, indent=indent)
    except RecursionError:
        raise LimitError(_TOO_DEEP) from None
