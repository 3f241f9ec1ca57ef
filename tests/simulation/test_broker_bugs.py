"""Each bug that is put into the brokers on purpose is found by a check that is meant for it."""

from __future__ import annotations

import pytest

from corral.simulation.kafka.run import simulate
from tests.simulation.broker_bugs import BUGS, Bug


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.make.__name__)
def test_is_found(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    bug.make(monkeypatch)
    found = (simulate(seed, bug.scenario).violations[:1] for seed in bug.seeds)
    assert any(first and first[0].partition(":")[0] in bug.finds for first in found)
