"""Instants, periods and intervals as ISO 8601 writes them.

An instant is a number of milliseconds since 1970, in UTC.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from corral.timeline.errors import SpecificationError

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_YEAR_MAX: Final = 9999

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS

_PERIOD: Final = re.compile(
    r"P(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?"
    r"(?:T(?=\d)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,3})\d*)?S)?)?",
    re.IGNORECASE | re.ASCII,
)
_INSTANT: Final = re.compile(
    r"([+-]?\d{4,9})(?:-(\d\d?)(?:-(\d\d?))?)?"
    r"(?:[T ](?:(\d\d?)(?::?(\d\d)(?::?(\d\d)(?:[.,](\d{1,9}))?)?)?)?)?"
    r"(Z|[+-]\d\d(?::?\d\d)?)?",
    re.IGNORECASE | re.ASCII,
)
_OFFSET: Final = re.compile(r"([+-]\d\d)(?::?(\d\d))?", re.ASCII)
_FRACTIONAL_OFFSETS: Final = {
    "-09:30": "Pacific/Marquesas",
    "+04:30": "Asia/Kabul",
    "+05:30": "Asia/Kolkata",
    "+06:30": "Asia/Yangon",
    "+09:30": "Australia/Darwin",
}
"""Zones whose offset has not changed since 1970."""


class Period(NamedTuple):
    """A length of time. Months, weeks and days follow the calendar of a time zone."""

    months: int = 0
    weeks: int = 0
    days: int = 0
    milliseconds: int = 0

    def __str__(self) -> str:
        """As ISO 8601 writes it."""
        days = [f"{count}{unit}" for count, unit in ((self.months, "M"), (self.weeks, "W"), (self.days, "D")) if count]
        minutes, rest = divmod(self.milliseconds, MINUTE_MS)
        times = [f"{minutes // 60}H"] if minutes >= 60 else []
        times += [f"{minutes % 60}M"] if minutes % 60 else []
        times += [f"{rest / 1000:g}S"] if rest or not (days or times) else []
        return f"P{''.join(days)}{'T' if times else ''}{''.join(times)}"

    def after(self, start_ms: int, zone: ZoneInfo | None = None, times: int = 1) -> int:
        """The instant that is this period, or a multiple of it, later."""
        elapsed = self.milliseconds * times
        if not (self.months or self.weeks or self.days):
            return start_ms + elapsed
        local = to_datetime(start_ms).astimezone(zone or UTC)
        month = local.year * 12 + local.month - 1 + self.months * times
        year, month = month // 12, month % 12 + 1
        if not 1 <= year <= _YEAR_MAX:
            return LATEST_MS if year > _YEAR_MAX else EARLIEST_MS
        day = min(local.day, _days_of(year, month))
        moved = local.replace(year=year, month=month, day=day) + timedelta(days=(self.weeks * 7 + self.days) * times)
        return to_milliseconds(moved) + elapsed


def _days_of(year: int, month: int) -> int:
    if month == 12:
        return 31
    return (datetime(year, month + 1, 1, tzinfo=UTC) - datetime(year, month, 1, tzinfo=UTC)).days


def to_datetime(milliseconds: int) -> datetime:
    """The instant in UTC."""
    return _EPOCH + timedelta(milliseconds=milliseconds)


def to_milliseconds(moment: datetime) -> int:
    """The instant of a datetime that has a zone."""
    return (moment - _EPOCH) // _MILLISECOND


EARLIEST_MS: Final = to_milliseconds(datetime(1, 1, 2, tzinfo=UTC))
LATEST_MS: Final = to_milliseconds(datetime(_YEAR_MAX, 12, 30, tzinfo=UTC))


def parse_period(text: object, place: str = "period") -> Period:
    """Such as P1D or PT15M, in any letter case."""
    found = _PERIOD.fullmatch(text) if isinstance(text, str) else None
    if found is None or not any(found.groups()):
        raise SpecificationError(place, f"{text!r} is not an ISO 8601 period such as P1D or PT15M")
    years, months, weeks, days, hours, minutes, seconds = (int(group or 0) for group in found.groups()[:7])
    fraction = int((found[8] or "").ljust(3, "0"))
    return Period(
        months=years * 12 + months,
        weeks=weeks,
        days=days,
        milliseconds=hours * HOUR_MS + minutes * MINUTE_MS + seconds * 1000 + fraction,
    )


def parse_instant(text: object, place: str = "time") -> int:
    """An ISO 8601 time. Parts at the end may be missing; without an offset it is in UTC.

    Years that Python and DuckDB cannot compute with become the nearest ones: clients write "all times" like this.
    """
    if isinstance(text, int) and not isinstance(text, bool):
        return max(EARLIEST_MS, min(LATEST_MS, text))
    found = _INSTANT.fullmatch(text.strip()) if isinstance(text, str) else None
    if found is None:
        raise SpecificationError(place, f"{text!r} is not an ISO 8601 time such as 2026-01-31T12:00:00Z")
    year = int(found[1])
    if not 1 <= year <= _YEAR_MAX:
        return LATEST_MS if year > _YEAR_MAX else EARLIEST_MS
    month, day, hour, minute, second = (int(found[i] or default) for i, default in enumerate((1, 1, 0, 0, 0), 2))
    is_next_day = hour == 24 and minute == second == 0
    try:
        moment = datetime(year, month, day, 0 if is_next_day else hour, minute, second, tzinfo=UTC)
    except ValueError as error:
        raise SpecificationError(place, f"{text!r} is not a time: {error}") from None
    milliseconds = to_milliseconds(moment) + is_next_day * DAY_MS + int((found[7] or "0")[:3].ljust(3, "0"))
    if found[8] and found[8] not in "Zz":
        digits = found[8][1:].replace(":", "").ljust(4, "0")
        offset = int(digits[:2]) * HOUR_MS + int(digits[2:]) * MINUTE_MS
        milliseconds += offset if found[8][0] == "-" else -offset
    return max(EARLIEST_MS, min(LATEST_MS, milliseconds))


def format_instant(milliseconds: int, zone: ZoneInfo | None = None) -> str:
    """As Druid writes times: always with three digits of a second, and Z for UTC."""
    text = to_datetime(milliseconds).astimezone(zone or UTC).isoformat(timespec="milliseconds")
    return text.removesuffix("+00:00") + "Z" if text.endswith("+00:00") else text


class Interval(NamedTuple):
    """From ``start_ms``, which belongs to it, to ``end_ms``, which does not."""

    start_ms: int
    end_ms: int

    def __str__(self) -> str:
        return f"{format_instant(self.start_ms)}/{format_instant(self.end_ms)}"


EVER: Final = Interval(EARLIEST_MS, LATEST_MS)


def parse_interval(text: object, place: str = "interval") -> Interval:
    """``start/end``, ``start/period`` or ``period/end``."""
    parts = text.split("/") if isinstance(text, str) else []
    if len(parts) != 2:
        raise SpecificationError(place, f"{text!r} is not an interval such as 2026-01-01/2026-02-01 or 2026-01-01/P1M")
    first, second = (part.strip() for part in parts)
    if first[:1] in {"P", "p"}:
        end = parse_instant(second, place)
        return Interval(parse_period(first, place).after(end, times=-1), end)
    start = parse_instant(first, place)
    is_period = second[:1] in {"P", "p"}
    end = parse_period(second, place).after(start) if is_period else parse_instant(second, place)
    if end < start:
        raise SpecificationError(place, f"{text!r} ends before it starts")
    return Interval(start, end)


def parse_intervals(given: object, place: str = "intervals") -> list[Interval]:
    """The ``intervals`` of a query: one, a list, or an object with a list. Overlapping ones become one."""
    if isinstance(given, dict):
        given = given.get("intervals")
    texts = given if isinstance(given, list) else [given]
    merged: list[Interval] = []
    for each in sorted(parse_interval(text, place) for text in texts):
        if merged and each.start_ms <= merged[-1].end_ms:
            merged[-1] = Interval(merged[-1].start_ms, max(merged[-1].end_ms, each.end_ms))
        else:
            merged.append(each)
    return merged


def parse_zone(name: object, place: str = "timeZone") -> ZoneInfo | None:
    """A time zone by its name; None for UTC."""
    if name in (None, "UTC", "Etc/UTC", "Z", "GMT", "+00:00", ""):
        return None
    try:
        if isinstance(name, str):
            return ZoneInfo(_zone_of_offset(name) or name)
    except (KeyError, ValueError, OSError):  # for unknown names, paths, and folders of zones
        pass
    raise SpecificationError(place, f"{name!r} is not a known time zone such as Europe/Zurich")


def _zone_of_offset(name: str) -> str | None:
    """The name of a zone with a fixed offset such as -04:00, because DuckDB needs a name."""
    offset = _OFFSET.fullmatch(name)
    if offset is None:
        return None
    if offset[2] in (None, "00"):
        return f"Etc/GMT{-int(offset[1]):+d}"  # These names have the opposite sign.
    return _FRACTIONAL_OFFSETS.get(f"{offset[1]}:{offset[2]}")
