"""Functions of time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import LONG, STRING, Function
from corral.timeline.expressions.granularity import Granularity, of_period
from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.periods import parse_instant, parse_period, parse_zone
from corral.timeline.expressions.scope import Value, ValueType
from corral.timeline.expressions.time_parsing import parse_time
from corral.timeline.expressions.values import as_long, as_string, as_time
from corral.timeline.expressions.zones import to_local

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


def _granularity(arguments: Arguments) -> Granularity:
    zone = parse_zone(arguments.constant(3), f"{arguments.place}: {arguments.function}")
    origin = arguments.constant(2)
    origin_ms = None if origin in {None, ""} else parse_instant(origin, arguments.place)
    return of_period(arguments.constant(1), origin_ms, zone, f"{arguments.place}: {arguments.function}")


def _timestamp_floor(arguments: Arguments) -> Value:
    time = as_time(arguments[0])
    return Value(_granularity(arguments).floor(time, arguments.scope), ValueType.TIME)


def _timestamp_ceil(arguments: Arguments) -> Value:
    granularity = _granularity(arguments)
    time = as_time(arguments[0])
    floor = granularity.floor(time, arguments.scope)
    period = granularity.period
    assert period is not None
    # The middle of the next bucket is after a whole period and less than two, also when clocks change.
    length = (
        f"INTERVAL '{period.months} months {period.weeks * 7 + period.days} days {period.milliseconds} milliseconds'"
    )
    half_ms = period.milliseconds // 2 or 6 * 3_600_000
    next_one = granularity.floor(f"({floor} + {length} + INTERVAL '{half_ms} milliseconds')", arguments.scope)
    return Value(f"(CASE WHEN {floor} = {time} THEN {time} ELSE {next_one} END)", ValueType.TIME)


def _timestamp_shift(arguments: Arguments) -> Value:
    period = parse_period(arguments.constant(1), f"{arguments.place}: {arguments.function}")
    zone = parse_zone(arguments.constant(3), f"{arguments.place}: {arguments.function}")
    length = (
        f"INTERVAL '{period.months} months {period.weeks * 7 + period.days} days {period.milliseconds} milliseconds'"
    )
    time, step = as_time(arguments[0]), as_long(arguments[2])
    if zone is None:
        return Value(f"({time} + {length} * {step})", ValueType.TIME)
    name = arguments.scope.bind(zone.key)
    moved = f"((({time} AT TIME ZONE 'UTC') AT TIME ZONE {name}) + {length} * {step})"
    return Value(f"(({moved} AT TIME ZONE {name}) AT TIME ZONE 'UTC')", ValueType.TIME)


_PARTS: Final = {
    "EPOCH": "(epoch_ms({0}) // 1000)",
    "MICROSECOND": "(microsecond({0}) % 1000000)",
    "MILLISECOND": "(millisecond({0}) % 1000)",
    "SECOND": "second({0})",
    "MINUTE": "minute({0})",
    "HOUR": "hour({0})",
    "DAY": "day({0})",
    "DOW": "isodow({0})",
    "ISODOW": "isodow({0})",
    "DOY": "dayofyear({0})",
    "WEEK": "week({0})",
    "MONTH": "month({0})",
    "QUARTER": "quarter({0})",
    "YEAR": "year({0})",
    "ISOYEAR": "isoyear({0})",
    "DECADE": "(year({0}) // 10)",
    "CENTURY": "((year({0}) + 99) // 100)",
    "MILLENNIUM": "((year({0}) + 999) // 1000)",
}
ISO_YEAR_WARNING: Final = (
    "ISOYEAR is the year of the ISO week; Druid gives the calendar year, which differs around New Year"
)


def _timestamp_extract(arguments: Arguments) -> Value:
    part = str(arguments.constant(1)).upper()
    if part not in _PARTS:
        raise arguments.error(f"{part} is not one of {', '.join(_PARTS)}")
    time = _local(arguments, as_time(arguments[0]), 2)
    return Value(f"CAST({_PARTS[part].format(time)} AS BIGINT)", LONG)


def _local(arguments: Arguments, time: str, index: int) -> str:
    """The time in the zone that an argument names."""
    zone = parse_zone(arguments.constant(index), f"{arguments.place}: {arguments.function}")
    return time if zone is None else to_local(time, zone, arguments.scope)


def write_time(time: str, pattern: str | None, zone: str | None) -> str:
    """SQL for a TIMESTAMP in UTC as text. The other arguments are SQL, too; without a pattern it becomes ISO 8601.

    ``%z`` in the pattern is the offset from UTC.
    """
    if zone is None:
        return f"strftime({time}, {pattern or _ISO})"
    local = f"(({time} AT TIME ZONE 'UTC') AT TIME ZONE {zone})"
    minutes = f"((epoch_ms({local}) - epoch_ms({time})) // 60000)"
    hours, rest = f"CAST(abs({minutes}) // 60 AS VARCHAR)", f"CAST(abs({minutes}) % 60 AS VARCHAR)"
    sign = f"CASE WHEN {minutes} < 0 THEN '-' ELSE '+' END"
    colon = "':' || " if pattern is None else ""
    offset = f"({sign} || lpad({hours}, 2, '0') || {colon}lpad({rest}, 2, '0'))"
    if pattern is None:
        offset = f"(CASE WHEN {minutes} = 0 THEN 'Z' ELSE {offset} END)"
        return f"(strftime({local}, '%Y-%m-%dT%H:%M:%S.%g') || {offset})"
    # A local time has no offset for strftime, so a mark keeps the place.
    return f"replace(strftime({local}, replace({pattern}, '%z', chr(1))), chr(1), {offset})"


_ISO: Final = "'%Y-%m-%dT%H:%M:%S.%gZ'"


def _timestamp_format(arguments: Arguments) -> Value:
    pattern = arguments.constant(1)
    place = f"{arguments.place}: {arguments.function}"
    zone = parse_zone(arguments.constant(2), place)
    format_ = None if pattern is None else to_strftime(pattern, place)
    if format_ is not None and zone is None:
        format_ = format_.replace("%z", "+0000").replace("%Z", "UTC")
    elif format_ is not None and "%Z" in format_:
        raise arguments.error("names of zones can only be written for UTC")
    written = None if format_ is None else arguments.scope.bind(format_)
    name = None if zone is None else arguments.scope.bind(zone.key)
    return Value(write_time(as_time(arguments[0]), written, name), STRING)


def _timestamp_parse(arguments: Arguments) -> Value:
    pattern = arguments.constant(1)
    place = f"{arguments.place}: {arguments.function}"
    format_ = None if pattern is None else to_strftime(pattern, place)
    zone = parse_zone(arguments.constant(2), place)
    return Value(parse_time(as_string(arguments[0]), format_, None if zone is None else zone.key), ValueType.TIME)


def _timestamp(arguments: Arguments) -> Value:
    value = arguments[0]
    return value if value.type is ValueType.TIME else _timestamp_parse(arguments)


def _unix_timestamp(arguments: Arguments) -> Value:
    return Value(f"(epoch_ms({_timestamp(arguments).sql}) // 1000)", LONG)


TIMES: Final[dict[str, Function]] = {
    "timestamp": (_timestamp, 1, 3),
    "timestamp_parse": (_timestamp_parse, 1, 3),
    "unix_timestamp": (_unix_timestamp, 1, 3),
    "timestamp_floor": (_timestamp_floor, 2, 4),
    "timestamp_ceil": (_timestamp_ceil, 2, 4),
    "timestamp_shift": (_timestamp_shift, 3, 4),
    "timestamp_extract": (_timestamp_extract, 2, 3),
    "timestamp_format": (_timestamp_format, 1, 3),
}
