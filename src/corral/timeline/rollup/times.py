"""When something happened, from the ways in which people and programs write it."""

from __future__ import annotations

from typing import Final

from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.time_parsing import parse_patterns, parse_time, to_utc

_MICROSECONDS: Final = {
    "days": "86400000000",
    "posix": "1000000",
    "ruby": "1000000",
    "millis": "1000",
    "micro": "1",
    "nano": "0.001",
}
"""The length of the unit of each numeric format."""
_GUESSED: Final = {"millis": (1e11, 1e13), "posix": (1e8, 1e10), "micro": (1e14, 1e16), "nano": (1e17, 1e19)}
"""The years 1973 to 2286 in each unit. Other numbers can be days, dates such as 20240315, or another unit."""
_WITH_MONTH_NAME: Final = ("%d %b %Y", "%d %B %Y", "%d-%b-%Y", "%b %d, %Y", "%B %d, %Y", "%b %d %Y", "%a, %d %b %Y")
"""The name tells the month from the day."""
_TIMES_OF_DAY: Final = (" %H:%M:%S", " %H:%M:%S.%f", " %H:%M", " %I:%M %p", " %I:%M:%S %p")
_USUAL: Final = (
    "%d.%m.%Y %H:%M:%S",
    "%a %b %d %H:%M:%S %Y",
    "%Y-%m-%d %I:%M:%S %p",
    *(date + time for date in _WITH_MONTH_NAME for time in (*_TIMES_OF_DAY, "")),
    # Java and JavaScript put a comma before the time.
    *(date + time for date in ("%d %b %Y,", "%b %d, %Y,") for time in _TIMES_OF_DAY),
)
_USUAL_WITH_OFFSET: Final = (
    "%d/%b/%Y:%H:%M:%S %z",
    "%Y-%m-%d %H:%M:%S %z",
    "%Y-%m-%d %H:%M:%S.%n %z",
    "%a, %d %b %Y %H:%M:%S %z",
    "%a %b %d %H:%M:%S %z %Y",
    "%d %b %Y %H:%M:%S %z",
    "%d %b %Y %H:%M:%S.%f %z",
    "%d %B %Y %H:%M:%S %z",
    "%Y%m%dT%H%M%S%z",
)
"""Those of log files, mail, HTTP and Java."""
_FULL_TIME: Final = r"[12]\d{3}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?"
_WITH_REGION: Final = r"'^(\d{4}-[\d-]+[T ][\d:.]+) ([A-Za-z]+/[\w/+-]+)$'"


def read_time(text: str, format_: str, zone: str | None, *, is_quick: bool = False) -> str:
    """SQL for the TIMESTAMP in UTC that a text contains, or null.

    Args:
        text: SQL for the text.
        format_: One of Druid's formats, ``days``, ``guess``, or a pattern of Joda's.
        zone: Name of the zone of texts without an offset; None for UTC.
        is_quick: Whether the rarer forms may give null.
    """
    if format_ in _MICROSECONDS:
        return _of_number(text, format_, zone)
    if format_ not in ("auto", "iso", "guess"):
        return _if_complete(text, parse_time(text, to_strftime(format_), zone))
    common = _read_common_forms(text, format_, zone)
    return common if is_quick else f"coalesce({common}, {_read_any_form(text, format_, zone)})"


def _read_common_forms(text: str, format_: str, zone: str | None) -> str:
    """A shortcut: it gives the result of :func:`_read_any_form`, or null."""
    cases = []
    if format_ != "iso":
        # The first digit keeps out hexadecimal numbers, which the cast accepts.
        number = f"TRY_CAST({text} AS BIGINT)"
        is_millis = f"strlen({text}) = 13 AND {text} >= '1' AND {number} BETWEEN {10**12} AND {10**13 - 1}"
        cases.append(f"WHEN {is_millis} THEN epoch_ms({number})")
    utc = f"TRY_CAST({text} AS TIMESTAMP)"
    cases.append(f"WHEN regexp_full_match({text}, '{_FULL_TIME}{'Z' if zone else 'Z?'}') THEN {utc}")
    return f"CASE {' '.join(cases)} END"


def _read_any_form(text: str, format_: str, zone: str | None) -> str:
    # Most times are read by the first of these. The others run for the rest only.
    local, region = (f"regexp_extract({text}, {_WITH_REGION}, {group})" for group in (1, 2))
    ways = [parse_time(text, None, zone), f"TRY({to_utc(f'TRY_CAST({local} AS TIMESTAMP)', region)})"]
    if format_ == "guess":
        ways.append(_if_complete(text, parse_patterns(text, _USUAL_WITH_OFFSET, None)))
        ways.append(_if_complete(text, parse_patterns(text, _USUAL, zone)))
    written = f"coalesce({', '.join(ways)})"
    if format_ == "iso":
        return written
    of_number = _of_number(text, "millis", None) if format_ == "auto" else _guess_unit(text)
    return f"CASE WHEN {_is_number(text)} THEN {of_number} ELSE {written} END"


# Bypassed by C
def explain_unreadable(text: str, format_: str) -> str:
    """SQL for the reason why :func:`read_time` gives null; it follows the text in a message."""
    unreadable = "' is not a time that can be read'"
    if format_ != "guess":
        return unreadable
    return (
        f"CASE WHEN {_is_number(text)} THEN ' is ambiguous: give time a format, "
        "such as days, posix, millis or yyyyMMdd' "
        rf"WHEN regexp_matches({text}, '^\d\d?[/.-]\d\d?[/.-]\d') THEN ' is ambiguous: give time a format, "
        "such as dd/MM/yy or MM/dd/yyyy' "
        rf"WHEN regexp_matches({text}, ':\d\d.* [A-Z]{{3,4}}\b') THEN ' has an ambiguous or unknown zone' "
        f"ELSE {unreadable} || ': give time a format' END"
    )


def _if_complete(text: str, time: str) -> str:
    """Whatever the pattern, DuckDB takes the word "epoch" for a time, and "25" for the year 25."""
    has_year = f"year(parsed) >= 1000 OR contains({text}, lpad(CAST(year(parsed) AS VARCHAR), 4, '0'))"
    return f"CASE WHEN regexp_matches({text}, '[0-9]') THEN list_filter([{time}], lambda parsed: {has_year})[1] END"


# Bypassed by C
def _is_number(text: str) -> str:
    return f"(substr({text}, 5, 1) <> '-' AND TRY_CAST({text} AS DOUBLE) IS NOT NULL)"


def _guess_unit(text: str) -> str:
    number = f"TRY_CAST({text} AS DOUBLE)"
    # 2024031510 as seconds is in 2034. Once that is near, seconds are the likely meaning.
    is_far = f"{number} BETWEEN epoch(now()) + 366 * 86400 AND 2.1e9"
    is_date = (
        f"(({is_far}) AND try_strptime({text}, '%Y%m%d%H') IS NOT NULL) "
        f"OR ({number} BETWEEN 1.9e11 AND 2.1e11 AND try_strptime({text}, '%Y%m%d%H%M') IS NOT NULL)"
    )
    units = " ".join(
        f"WHEN {number} >= {low} AND {number} < {high} THEN {_of_number(text, unit, None)}"
        for unit, (low, high) in _GUESSED.items()
    )
    return f"CASE WHEN {is_date} THEN NULL {units} WHEN {number} = 0 THEN TIMESTAMP '1970-01-01' END"


def _of_number(text: str, unit: str, zone: str | None) -> str:
    """A count of units since 1970. Days begin at midnight in the zone. Years after 9999 become null."""
    if unit == "millis":
        number = f"TRY_CAST({text} AS BIGINT)"
        return f"CASE WHEN {number} BETWEEN -253370764800000 AND 253370764800000 THEN epoch_ms({number}) END"
    micros = f"TRY(CAST(floor(CAST({text} AS DECIMAL(38, 6)) * {_MICROSECONDS[unit]}) AS BIGINT))"
    if unit != "nano":
        # Wide decimals are very slow.
        whole = f"TRY(CAST({text} AS BIGINT) * {_MICROSECONDS[unit]})"
        micros = f"CASE WHEN regexp_full_match({text}, '[0-9]{{1,18}}') THEN {whole} ELSE {micros} END"
    time = f"CASE WHEN {micros} BETWEEN -253370764800000000 AND 253370764800000000 THEN make_timestamp({micros}) END"
    return to_utc(time, f"'{zone}'") if unit == "days" and zone is not None else time
