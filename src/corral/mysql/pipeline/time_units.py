"""Without schemas, only its size tells whether a DATETIME counts milliseconds or microseconds."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from corral.mysql.sinks.json_columns import EPOCH

if TYPE_CHECKING:
    from collections.abc import Callable


def _millis(first_year: int, last_year: int) -> range:
    start, end = EPOCH.replace(first_year), EPOCH.replace(last_year, 12, 31, 23, 59, 59, 999_000)
    return range((start - EPOCH) // timedelta(milliseconds=1), (end - EPOCH) // timedelta(milliseconds=1) + 1)


_POSSIBLE: Final = _millis(1, 9999)
_USUAL: Final = _millis(1840, 2100)
_FOREVER: Final = _millis(9999, 9999)
_DAYS: Final = range(366, 100_000)
"""What a DATE from 1971 on has."""
_HOUR_US: Final = 3600 * 10**6
_REMEDY: Final = "give the column the source's type, or let the producer write schemas"

log = logging.getLogger("corral.replicator")


class UnitCheck:
    """Judges the numbers for a DATETIME column of the target, whose precision is taken for the source's."""

    def __init__(self, column: str, unit: timedelta, has_value: Callable[[str], bool]) -> None:
        """``has_value`` tells whether a row of the target has a time in this column."""
        self._column = column
        self._unit = unit
        self._counts_micros = unit.microseconds == 1
        self._has_value = has_value
        self._is_confirmed = False
        self._has_warned = False

    def check(self, number: int) -> None:
        """Raises ValueError if the number almost surely has another unit, and warns if it may have one."""
        if number not in _POSSIBLE:
            if not self._counts_micros:
                raise ValueError(f"{number} for {self._column} seems to count microseconds: {_REMEDY}")
            self._is_confirmed = True
        elif self._is_unlikely(number):
            time = (EPOCH + number * self._unit).isoformat(" ")
            self._is_confirmed = self._is_confirmed or self._has_value(time)
            if not self._is_confirmed:
                raise ValueError(
                    f"{number} for {self._column} seems to count {'days' if number in _DAYS else 'milliseconds'}, and"
                    f" would become {time}: {_REMEDY}. If that time is right, write the row by hand, and start the task"
                )
            self._warn(number)
        elif number and not (self._is_confirmed if self._counts_micros else number in _USUAL or number in _FOREVER):
            self._warn(number)

    def _is_unlikely(self, number: int) -> bool:
        """Whether it would be an odd time near the epoch, but is a usual one in a larger unit."""
        if number in _DAYS:
            return number % 1000 != 0
        # The day of the epoch is used for times without a date.
        is_date = abs(number) >= 24 * _HOUR_US and (number in _USUAL or number in _FOREVER)
        return self._counts_micros and is_date and number % _HOUR_US != 0

    def _warn(self, number: int) -> None:
        if not self._has_warned:
            self._has_warned = True
            time = (EPOCH + number * self._unit).isoformat(" ")
            log.warning(
                "%s for %s is read as %s. If the source has another time, %s", number, self._column, time, _REMEDY
            )
