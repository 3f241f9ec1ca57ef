"""Each bug that is put in on purpose is found by the checker that it is meant for, and within how many seeds."""

from __future__ import annotations

import pytest

from corral.simulation.zookeeper.invariants import Invariant
from corral.simulation.zookeeper.run import simulate
from tests.simulation.deliberate_bugs import BUGS, Bug
from tests.support.zookeeper.proven_invariants import PROVEN_HERE


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: f"{bug.name} {bug.finds}")
def test_is_found(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    bug.make(monkeypatch)
    found = (simulate(seed, bug.scenario).violations[:1] for seed in bug.seeds)
    assert any(first and first[0].startswith(f"{bug.finds}: ") for first in found)


def test_every_checker_is_proven() -> None:
    assert {bug.finds for bug in BUGS} | PROVEN_HERE == set(Invariant)
