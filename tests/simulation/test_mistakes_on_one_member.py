"""A jump of one member's epoch costs no history, and the simulation notices when a guard against that is missing."""

from __future__ import annotations

import pytest

from corral.simulation.zookeeper.run import Scenario, simulate
from corral.zookeeper.quorum.history import History
from corral.zookeeper.storage.lineage import Lineage

pytestmark = pytest.mark.slow

BUGS: dict[str, tuple[type, str, object]] = {
    "restore one member": (Lineage, "is_backup", lambda *_: False),
    "run standalone by mistake": (History, "rank", property(lambda self: (self.current_epoch, self.last_zxid))),
}
"""For each mistake, the patch that lets the member win the election."""


def scenario(mistake: str) -> Scenario:
    return Scenario(seconds=8, kinds=("clock",), interventions=(mistake,))


@pytest.mark.parametrize("mistake", BUGS)
def test_the_history_survives(mistake: str) -> None:
    verdict = simulate(2, scenario(mistake))
    assert not verdict.violations
    assert verdict.counts[f"operator: {mistake}"]
    assert verdict.counts["history known in all its parts"]


@pytest.mark.parametrize("mistake", BUGS)
def test_a_jump_that_wins_is_found(mistake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*BUGS[mistake])
    assert any(simulate(seed, scenario(mistake)).violations for seed in range(2, 6))
