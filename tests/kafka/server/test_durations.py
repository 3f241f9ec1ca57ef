"""Percentiles of how long requests took."""

from __future__ import annotations

import pytest

from corral.kafka.server.metrics.durations import Durations

MS = 1_000_000


def test_percentiles_are_those_of_the_values() -> None:
    durations = Durations()
    for ms in range(1, 1001):
        durations.add(ms * MS)
    assert (durations.count, durations.total_ns) == (1000, 500_500 * MS)
    shares = (0.5, 0.75, 0.99, 0.999)
    assert durations.percentiles(shares) == pytest.approx([share * 1000 for share in shares], rel=0.13)
    assert Durations().percentiles(shares) == [0, 0, 0, 0]


def test_old_values_are_forgotten_and_still_counted() -> None:
    durations = Durations()
    durations.add(1000 * MS, 100)
    durations.rotate()
    durations.add(MS, 100)
    assert durations.percentiles([0.4, 0.9]) == pytest.approx([1, 1000], rel=0.13)
    durations.rotate()
    assert durations.percentiles([0.9]) == pytest.approx([1], rel=0.13)
    assert durations.count == 200


def test_requests_that_skip_a_phase_count_as_0() -> None:
    durations = Durations()
    durations.add(8 * MS, 10)
    assert durations.percentiles([0.5, 0.95], others=90) == [0, pytest.approx(8, rel=0.13)]


def test_a_percentile_keeps_the_four_leading_bits() -> None:
    for shift in range(50):
        for leading in range(8 if shift else 0, 16):
            durations = Durations()
            durations.add(leading << shift)
            durations.add(((leading + 1) << shift) - 1)
            assert durations.percentiles([0.5, 1]) == [(leading << shift) / 1e6] * 2
