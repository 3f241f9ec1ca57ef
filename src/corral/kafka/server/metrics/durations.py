"""How long something took: number, sum and percentiles, with little work for each value."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from corral.system.native import Shared, shared_with_c

_EXACT_BITS: Final = 4
"""Leading binary digits that are kept of a value, so percentiles are exact to 6 %."""
_BUCKETS_PER_DOUBLING: Final = 2 ** (_EXACT_BITS - 1)


def _lower_bound_ns(bucket: int) -> int:
    dropped_bits = max(bucket // _BUCKETS_PER_DOUBLING - 1, 0)
    return (bucket - dropped_bits * _BUCKETS_PER_DOUBLING) << dropped_bits


@shared_with_c("in_durations")
class Durations:
    """Nanoseconds. Percentiles are of the last two periods; :meth:`rotate` begins a new one."""

    __slots__ = ("_buckets", "_earlier", "count", "total_ns")

    def __init__(self) -> None:
        self.count: Shared[int] = 0
        self.total_ns: Shared[int] = 0
        self._buckets: Shared[dict[int, int]] = {}
        """Number of values, by bucket. Rounded durations would collide as keys, because their low bits are 0."""
        self._earlier: dict[int, int] = {}

    # Twin in C: add_duration in native/broker/request_metrics.c
    def add(self, duration_ns: int, count: int = 1) -> None:
        """Note ``count`` times the same value."""
        self.count += count
        self.total_ns += duration_ns * count
        dropped_bits = max(duration_ns.bit_length() - _EXACT_BITS, 0)
        bucket = dropped_bits * _BUCKETS_PER_DOUBLING + (duration_ns >> dropped_bits)
        self._buckets[bucket] = self._buckets.get(bucket, 0) + count

    def merge(self, other: Durations) -> None:
        """Add all values of another object."""
        self.count += other.count
        self.total_ns += other.total_ns
        for own, others in ((self._buckets, other._buckets), (self._earlier, other._earlier)):
            for bucket, count in others.items():
                own[bucket] = own.get(bucket, 0) + count

    def rotate(self) -> None:
        """Begin a new period."""
        self._earlier = self._buckets
        self._buckets = {}

    def percentiles(self, shares: Iterable[float], others: int = 0) -> list[float]:
        """For each share, the milliseconds that so large a part of all values did not exceed.

        ``others`` is a number of values since the start that were 0 and are not counted here.
        """
        merged = dict(self._earlier)
        for bucket, count in self._buckets.items():
            merged[bucket] = merged.get(bucket, 0) + count
        if others:
            # Of the last periods, as large a part as of the whole time.
            merged[0] = merged.get(0, 0) + round(sum(merged.values()) * others / self.count)
        ordered = sorted(merged.items())
        total = sum(merged.values())
        found = []
        for share in shares:
            seen = 0
            value = 0
            for bucket, count in ordered:
                seen += count
                value = bucket
                if seen >= share * total:
                    break
            found.append(_lower_bound_ns(value) / 1e6)
        return found
