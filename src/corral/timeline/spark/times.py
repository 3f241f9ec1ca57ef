"""Functions of time whose translation depends on a constant: a unit, an interval, a zone or a format."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from corral.timeline.expressions.periods import to_datetime
from corral.timeline.spark.values import (
    Node,
    RefusedError,
    constant_of,
    fill,
    from_micros,
    micros,
    refuse_value,
    string,
    type_of,
)

Translate = Callable[[Node], str]
Function = Callable[[list[Node], Translate], str]

_DAY_US: Final = 86_400_000_000
_UNITS_US: Final = {
    "millisecond": 1000,
    "second": 1_000_000,
    "minute": 60_000_000,
    "hour": 3_600_000_000,
    "day": _DAY_US,
    "week": 7 * _DAY_US,
}
_PADDED: Final = {"y": "yy", "m": "MM", "d": "dd", "H": "HH", "I": "hh", "M": "mm", "S": "ss", "g": "SSS", "j": "DDD"}
_WORDS: Final = {"p": "a", "a": "EEE", "A": "EEEE", "b": "MMM", "B": "MMMM"}
_PATTERNS: Final = _PADDED | _WORDS | {f"-{code}": _PADDED[code][0] for code in "mdHIMSj"}
"""Java's pattern for each field of strftime."""
_FORMATS: Final = {
    **{f"%{code}": f"date_format({{0}}, '{pattern}')" for code, pattern in _PATTERNS.items()},
    "%Y": (
        f"CASE WHEN year({{0}}) NOT BETWEEN 1 AND 9999 THEN {refuse_value('a year outside of 1 to 9999')} "
        "ELSE date_format({0}, 'yyyy') END"
    ),
    "%%": "'%'",
}


def _length(node: Node) -> tuple[int, int]:
    """Months and microseconds of an interval."""
    interval = constant_of(node, "an interval")
    return interval.get("months", 0), interval.get("days", 0) * _DAY_US + interval.get("micros", 0)


def _shift(sign: int) -> Function:
    def apply(arguments: list[Node], translate: Translate) -> str:
        months, length_us = _length(arguments[1])
        time = f"CAST({translate(arguments[0])} AS TIMESTAMP_NTZ)"
        if months:
            time = f"timestampadd(MONTH, {sign * months}, {time})"
        return from_micros(f"{micros(time)} + {sign * length_us}L") if length_us else time

    return apply


def _truncate(arguments: list[Node], translate: Translate) -> str:
    unit = constant_of(arguments[0], "a unit of time").removesuffix("s")
    if unit not in {*_UNITS_US, "month", "quarter", "year"}:
        raise RefusedError(f"rounding to the unit {unit}")
    return f"date_trunc('{unit}', CAST({translate(arguments[1])} AS TIMESTAMP_LTZ))"


def _bucket(arguments: list[Node], translate: Translate) -> str:
    months, length_us = _length(arguments[0])
    time, origin_us = translate(arguments[1]), constant_of(arguments[2], "an origin")
    if not months:
        return from_micros(fill(f"{{0}} - pmod({{0}} - {origin_us}L, {length_us}L)", micros(time)))
    origin = to_datetime(origin_us // 1000)
    excess = f"pmod(year({{0}}) * 12 + month({{0}}) - {origin.year * 12 + origin.month}, {months})"
    return fill(f"add_months(trunc(CAST({{0}} AS DATE), 'month'), -{excess})", time)


def _convert_zone(arguments: list[Node], translate: Translate) -> str:
    name, time = constant_of(arguments[0], "a time zone"), translate(arguments[1])
    if name == "UTC":
        return time
    zone = string(name)
    if type_of(arguments[1]) != "TIMESTAMP":
        return f"convert_timezone('UTC', {zone}, {time})"
    # Of a local time that occurs twice, DuckDB takes the second and Java the first. The next day has the later offset.
    later = f"convert_timezone({zone}, 'UTC', {{0}} + INTERVAL 24 HOURS) - INTERVAL 24 HOURS"
    first = f"convert_timezone({zone}, 'UTC', {{0}})"
    return fill(f"CASE WHEN convert_timezone('UTC', {zone}, {later}) = {{0}} THEN {later} ELSE {first} END", time)


def _difference(arguments: list[Node], translate: Translate) -> str:
    unit = constant_of(arguments[0], "a unit of time")
    if unit not in _UNITS_US:
        raise RefusedError(f"a difference of times in the unit {unit}")
    return f"({micros(translate(arguments[2]))} - {micros(translate(arguments[1]))}) div {_UNITS_US[unit]}L"


def _boundaries(arguments: list[Node], translate: Translate) -> str:
    """How many minutes begin between two times."""
    unit = constant_of(arguments[0], "a unit of time")
    if unit != "minute":
        raise RefusedError(f"a difference of times in the unit {unit}")
    start, end = (fill("({0} - pmod({0}, 60000000)) div 60000000", micros(translate(each))) for each in arguments[1:])
    return f"{end} - {start}"


def _format(arguments: list[Node], translate: Translate) -> str:
    parts = []
    for part in re.findall(r"%-?.?|[^%]+", constant_of(arguments[1], "a time format")):
        if part.startswith("%") and part not in _FORMATS:
            raise RefusedError(f"the field {part} in a time format")
        parts.append(_FORMATS.get(part) or string(part))
    return fill(f"CASE WHEN {{0}} IS NOT NULL THEN concat({', '.join(parts)}) END", translate(arguments[0]))


TIME_FUNCTIONS: Final[dict[tuple[str, ...], Function]] = {
    ("timezone", "VARCHAR", "TIMESTAMP"): _convert_zone,
    ("timezone", "VARCHAR", "TIMESTAMP WITH TIME ZONE"): _convert_zone,
    ("date_diff", "VARCHAR", "TIMESTAMP", "TIMESTAMP"): _boundaries,
    ("time_bucket", "INTERVAL", "TIMESTAMP", "TIMESTAMP"): _bucket,
    **{
        signature: function
        for kind in ("TIMESTAMP", "DATE")
        for signature, function in {
            ("+", kind, "INTERVAL"): _shift(1),
            ("-", kind, "INTERVAL"): _shift(-1),
            ("date_trunc", "VARCHAR", kind): _truncate,
            ("date_sub", "VARCHAR", kind, kind): _difference,
            ("strftime", kind, "VARCHAR"): _format,
        }.items()
    },
}
