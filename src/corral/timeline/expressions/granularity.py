"""Granularities: how queries cut time into buckets."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.periods import (
    DAY_MS,
    Interval,
    Period,
    parse_instant,
    parse_period,
    parse_zone,
    to_datetime,
    to_milliseconds,
)
from corral.timeline.expressions.zones import known_times, literal

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

    from corral.timeline.expressions.scope import Scope

_NAMED: Final = {
    "none": Period(milliseconds=1),
    "second": parse_period("PT1S"),
    "minute": parse_period("PT1M"),
    "five_minute": parse_period("PT5M"),
    "ten_minute": parse_period("PT10M"),
    "fifteen_minute": parse_period("PT15M"),
    "thirty_minute": parse_period("PT30M"),
    "hour": parse_period("PT1H"),
    "six_hour": parse_period("PT6H"),
    "eight_hour": parse_period("PT8H"),
    "day": parse_period("P1D"),
    "week": parse_period("P1W"),
    "month": parse_period("P1M"),
    "quarter": parse_period("P3M"),
    "year": parse_period("P1Y"),
}
_SINGLE: Final = {Period(months=1): "month", Period(weeks=1): "week", Period(days=1): "day", Period(months=12): "year"}
_RECENT: Final = parse_instant("2000-01-01")
_WEEK: Final = Period(weeks=1)
_MONDAY_MS: Final = 4 * DAY_MS
_RUNS_MAX: Final = 50


@dataclass(frozen=True, slots=True)
class Granularity:
    """Buckets of one length. Without a period there is a single bucket."""

    period: Period | None
    zone: ZoneInfo | None = None
    """None for UTC."""
    origin_ms: int | None = None

    def floor(self, time: str, scope: Scope) -> str:
        """SQL for the beginning of the bucket of ``time``, a TIMESTAMP in UTC."""
        period = self.period
        if period is None:
            return "TIMESTAMP '1970-01-01'"
        if period == Period(milliseconds=1):
            return f"date_trunc('milliseconds', {time})"
        if period.milliseconds:
            return f"time_bucket(INTERVAL '{period.milliseconds} milliseconds', {time}, {literal(self._origin_ms())})"
        if self.zone is None:
            return f"CAST({self._floor_local(time)} AS TIMESTAMP)"
        zone = scope.bind(self.zone.key)
        bucket = self._floor_local(f"(({time} AT TIME ZONE 'UTC') AT TIME ZONE {zone})")
        converted = f"((CAST({bucket} AS TIMESTAMP) AT TIME ZONE {zone}) AT TIME ZONE 'UTC')"
        known = known_times(time, scope)
        if known is None:
            return converted
        runs = _runs(self, known)
        listed = "".join(f" WHEN {time} < {literal(run.end_ms)} THEN {run.bucket(time)}" for run in runs)
        return f"(CASE WHEN {time} < {literal(runs[0].start_ms)} THEN {converted}{listed} ELSE {converted} END)"

    def _floor_local(self, time: str) -> str:
        """SQL for buckets of days or months, in the zone of ``time``."""
        period = self.period
        assert period is not None
        if period in _SINGLE and self.origin_ms is None:
            return f"date_trunc('{_SINGLE[period]}', {time})"
        length = f"{period.months} months" if period.months else f"{period.weeks * 7 + period.days} days"
        return f"time_bucket(INTERVAL '{length}', {time}, {literal(self._local_origin_ms())})"

    def start(self, moment_ms: int) -> int:
        """The beginning of the bucket of a time."""
        period = self.period
        assert period is not None
        if period.milliseconds:
            return moment_ms - (moment_ms - self._origin_ms()) % period.milliseconds
        local_ms = self._local_bucket(moment_ms)
        return local_ms if self.zone is None else self._to_utc(local_ms)

    def next(self, bucket_ms: int) -> int:
        """The beginning of the bucket after the one that begins at ``bucket_ms``."""
        period = self.period
        assert period is not None
        if self.zone is None or period.milliseconds:
            return period.after(bucket_ms)
        # If clocks change at midnight, a day can begin later.
        return self._to_utc(period.after(self._local_bucket(bucket_ms)))

    def _local_bucket(self, moment_ms: int) -> int:
        """The beginning of a bucket of days or months, on the clocks of the zone, as if they showed UTC."""
        period = self.period
        assert period is not None
        local = to_datetime(moment_ms).astimezone(self.zone or UTC).replace(tzinfo=UTC)
        first = _MONDAY_MS if period == _WEEK and self.origin_ms is None else self._local_origin_ms()
        if period.months:
            origin = to_datetime(first)
            months = (local.year - origin.year) * 12 + local.month - origin.month
            return period.after(first, times=months // period.months)
        length = (period.weeks * 7 + period.days) * DAY_MS
        return first + (to_milliseconds(local) - first) // length * length

    def _to_utc(self, local_ms: int) -> int:
        return to_milliseconds(to_datetime(local_ms).replace(tzinfo=self.zone))

    def _origin_ms(self) -> int:
        """Where buckets of hours and less begin: at a local midnight, unless an origin is given."""
        assert self.period is not None
        if self.origin_ms is not None:
            return self.origin_ms
        if self.zone is None:
            return 0
        # A zone's offset may have changed by half an hour since 1970. Single hours follow the present offset.
        is_short = DAY_MS % self.period.milliseconds == 0 and self.period.milliseconds <= DAY_MS // 24
        reference = to_datetime(_RECENT if is_short else 0)
        return to_milliseconds(reference.replace(tzinfo=self.zone))

    def _local_origin_ms(self) -> int:
        if self.origin_ms is None:
            return 0
        moment = to_datetime(self.origin_ms).astimezone(self.zone) if self.zone else to_datetime(self.origin_ms)
        return to_milliseconds(moment.replace(tzinfo=to_datetime(0).tzinfo))


class _Run(NamedTuple):
    """Buckets of equal length that follow each other."""

    start_ms: int
    end_ms: int
    length_ms: int

    def bucket(self, time: str) -> str:
        """SQL for the beginning of the bucket of a time in this run."""
        if self.end_ms - self.start_ms == self.length_ms:
            return literal(self.start_ms)
        return f"time_bucket(INTERVAL '{self.length_ms} milliseconds', {time}, {literal(self.start_ms)})"


@lru_cache(maxsize=256)
def _runs(granularity: Granularity, times: Interval) -> list[_Run]:
    """The buckets of an interval. If there are many runs, only the last ones."""
    period = granularity.period
    assert period is not None
    local = granularity._local_bucket(times.start_ms)
    start_ms = granularity._to_utc(local)
    runs: list[_Run] = []
    while not runs or start_ms < times.end_ms:
        local = period.after(local)
        end_ms = granularity._to_utc(local)
        length_ms = end_ms - start_ms
        if runs and runs[-1].length_ms == length_ms:
            runs[-1] = runs[-1]._replace(end_ms=end_ms)
        else:
            runs.append(_Run(start_ms, end_ms, length_ms))
        start_ms = end_ms
    return runs[-_RUNS_MAX:]


ALL: Final = Granularity(None)


def parse_granularity(given: object, place: str = "granularity") -> Granularity:
    """A name, or an object of type ``period`` or ``duration``."""
    if isinstance(given, dict):
        kind = str(given.get("type", "period")).lower()
        origin = given.get("origin")
        origin_ms = None if origin is None else parse_instant(origin, f"{place}.origin")
        if kind == "period":
            period = parse_period(given.get("period"), f"{place}.period")
            return _checked(period, parse_zone(given.get("timeZone"), f"{place}.timeZone"), origin_ms, place)
        if kind == "duration":
            duration = given.get("duration")
            try:
                milliseconds = int(str(duration))
            except ValueError:
                milliseconds = 0
            if milliseconds <= 0:
                problem = f"{duration!r} is not a positive number of milliseconds"
                raise SpecificationError(f"{place}.duration", problem)
            return Granularity(Period(milliseconds=milliseconds), None, origin_ms)
        given = kind
    name = str(given).lower()
    if name == "all":
        return ALL
    if name in _NAMED:
        return Granularity(_NAMED[name])
    raise SpecificationError(place, f"{given!r} is not one of all, {', '.join(_NAMED)}, nor a period")


def of_period(period: object, origin_ms: int | None, zone: ZoneInfo | None, place: str) -> Granularity:
    """Buckets for functions such as timestamp_floor."""
    return _checked(parse_period(period, place), zone, origin_ms, place)


def _checked(period: Period, zone: ZoneInfo | None, origin_ms: int | None, place: str) -> Granularity:
    if (period.months > 0) + (period.weeks > 0 or period.days > 0) + (period.milliseconds > 0) != 1:
        raise SpecificationError(place, "a bucket must be some months, or some days, or some hours, not a mixture")
    granularity = Granularity(period, zone, origin_ms)
    if period.months and origin_ms is not None:
        local = to_datetime(granularity._local_origin_ms())
        if (local.day, local.hour, local.minute, local.second, local.microsecond) != (1, 0, 0, 0, 0):
            raise SpecificationError(place, "buckets of months can only begin on the first day of a month, at midnight")
    return granularity
