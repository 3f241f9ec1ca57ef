"""Clusters of Kafka 4 nodes, drawn from their seeds."""

from __future__ import annotations

import pytest

from corral.simulation.kafka.run import simulate_drawn


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4, 9))
def test_drawn_seeds(seed: int) -> None:
    verdict = simulate_drawn(seed, seconds=5.0, faults=True, kraft=True)
    assert verdict.violations == [], verdict


def test_a_seed_repeats_its_run() -> None:
    first, second = (simulate_drawn(2, seconds=2.0, faults=True, brokers=3, kraft=True) for _ in range(2))
    assert (first.violations, first.digest) == ([], second.digest)
