"""Tells damaged records, which a task skips, from a wrong specification, at which it stops. This has no I/O."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from corral.timeline.errors import TimelineError

if TYPE_CHECKING:
    from collections.abc import Mapping

_SERIES: Final = 100
"""This many unreadable records without a usable one between them mean that the topic's format has changed."""
_WAIT_S: Final = 10.0
"""How long a task that is behind reads on in the hope of a usable record."""
_READING_KEYS: Final = ("format", "time", "inputFormat", "parser", "timestampSpec")
_DRUID_UNLIMITED: Final = (1 << 31) - 1
"""Druid writes this default of ``maxParseExceptions`` into each specification that it shows."""


def reads_alike(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Whether two specifications, as they were written, decode records and find their time in the same way."""
    return _reading_of(first) == _reading_of(second)


def _reading_of(given: Mapping[str, Any]) -> str:
    spec = given.get("spec") or given
    parts = (given, spec.get("ioConfig") or {}, spec.get("dataSchema") or {})
    return json.dumps([[part.get(key) for key in _READING_KEYS] for part in parts], sort_keys=True, default=str)


class UnreadableRecords:
    """Counts the unreadable records of one run since its last usable one."""

    def __init__(self, limit: int | None, *, is_short: bool, may_wait: bool, skipped: int | None = None) -> None:
        """``limit`` is the number that the user accepts, which replaces the rules here.

        ``may_wait`` is for a task that follows and has stored records before. A single damaged record that it meets
        first must not stop it.

        ``skipped`` is for a task that does not follow, and has stored records with the same way of reading them. It
        continues the :attr:`series` of the earlier runs, so the outcome does not depend on when each one ran.
        """
        self._limit = None if limit == _DRUID_UNLIMITED and not is_short else limit
        self._setting = "max_unreadable" if is_short else "maxParseExceptions"
        self._may_wait = may_wait
        self._has_usable = skipped is not None
        self._total = 0
        self._series = skipped or 0
        self._example = ""
        self._held_since_s: float | None = None

    def add(self, usable: int, unreadable: int, example: str) -> None:
        """Count a batch. ``example`` is an unreadable record with its reason. Raises TimelineError above the limit."""
        self._total += unreadable
        if self._limit is not None and self._total > self._limit:
            raise TimelineError(f"{self._total:,} records cannot be read, more than {self._setting}; {example}")
        if usable:
            self._has_usable, self._series, self._held_since_s, self._example = True, 0, None, ""
        elif unreadable:
            self._example = self._example or example
            self._series += unreadable

    @property
    def series(self) -> int:
        """The unreadable records since the last usable one, without those that the user has accepted."""
        return self._series if self._limit is None else 0

    @property
    def holds_offsets(self) -> bool:
        """Whether the task must not commit, so that a corrected specification gets the records."""
        return self._limit is None and self._series >= (_SERIES if self._has_usable else 1)

    def check(self, now_s: float, *, is_at_end: bool) -> None:
        """Raise TimelineError if no usable record is to be expected."""
        if not self.holds_offsets or (self._may_wait and self._series < _SERIES):
            return
        if self._held_since_s is None:
            self._held_since_s = now_s
        if is_at_end or now_s - self._held_since_s >= _WAIT_S:
            raise TimelineError(
                f"none of the last {self._series:,} records can be read; {self._example}. The datasource keeps its "
                f"offsets. Correct the specification, or set {self._setting} to how many records a run may skip"
            )
