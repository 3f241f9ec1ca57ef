"""Brokers and nodes come through the staged outages, and do not with the rules that they once had."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from corral.kafka.controller import leadership, recovery
from corral.simulation.kafka.invariants import Invariant
from corral.simulation.kafka.scenarios import Scenario
from tests.simulation import staged_outages as staged
from tests.simulation.staged_outages import BROKERS, NODES, Stage, play

Patch = pytest.MonkeyPatch


@pytest.mark.parametrize("scenario", [pytest.param(BROKERS, marks=pytest.mark.slow), NODES], ids=["brokers", "nodes"])
@pytest.mark.parametrize(
    "stage",
    [
        staged.one_returns_empty,
        staged.one_returns_as_an_old_copy,
        staged.two_of_three_return,
        staged.last_in_sync_loses_its_tail,
        staged.last_in_sync_stays_away,
    ],
)
def test_nothing_is_lost(stage: Stage, scenario: Scenario) -> None:
    verdict = play(stage, 0, scenario)
    assert verdict.violations == []
    assert not [each for each in verdict.counts if each.startswith("excused")]
    assert verdict.acknowledged > 30


@pytest.mark.slow
@pytest.mark.parametrize("scenario", [BROKERS, NODES], ids=["brokers", "nodes"])
@pytest.mark.parametrize("stage", [staged.two_return_empty, staged.two_return_as_old_copies])
def test_the_only_intact_copy_is_kept(stage: Stage, scenario: Scenario) -> None:
    assert play(stage, 0, scenario).violations == []


def restarted_replicas_are_trusted(patch: Patch) -> None:
    patch.setattr(leadership.Situation, "has_restarted", lambda *_: False)


def unclean_stops_go_unnoticed(patch: Patch) -> None:
    patch.setattr(recovery, "integrity_of", lambda *_: recovery.Integrity.COMPLETE)


def no_eligible_replicas(patch: Patch) -> None:
    patch.setattr(leadership, "_left_out", lambda *_: ())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "stage", "scenario", "finds"),
    [
        (restarted_replicas_are_trusted, staged.one_returns_empty, NODES, Invariant.COMPLETE_LEADER),
        (unclean_stops_go_unnoticed, staged.last_in_sync_loses_its_tail, BROKERS, Invariant.COMPLETE_LEADER),
        (no_eligible_replicas, staged.two_of_three_return, NODES, Invariant.LIVENESS),
        (no_eligible_replicas, staged.last_in_sync_stays_away, BROKERS, Invariant.LIVENESS),
    ],
)
def test_planted_bug_is_found(
    bug: Callable[[Patch], None], stage: Stage, scenario: Scenario, finds: Invariant, monkeypatch: Patch
) -> None:
    bug(monkeypatch)
    assert any(first.startswith(finds) for seed in range(8) for first in play(stage, seed, scenario).violations[:1])
