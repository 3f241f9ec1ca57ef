"""Outages that have lost records or left partitions offline. The seed decides only the order of returns."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from corral.simulation.kafka.run import Simulation, Verdict, simulate
from corral.simulation.kafka.scenarios import Scenario
from corral.simulation.world.disk import Fate
from corral.simulation.world.outages import Outage, Return

Stage = Callable[[Simulation], None]

BROKERS = Scenario(seconds=2.0, faults=False, outages=True, flushes=False, producers=1, members=1, pause_s=0.2)
NODES = replace(BROKERS, kraft=True, coordination_servers=3)


def play(stage: Stage, seed: int, scenario: Scenario) -> Verdict:
    def plan(simulation: Simulation) -> None:
        for each in simulation.computers:
            simulation.timeline.at(1.2, each.copy_disks)
        simulation.timeline.at(1.9, lambda: stage(simulation))

    return simulate(seed, scenario, stage=plan)


def _outage(simulation: Simulation, **of_one_broker: Any) -> Outage:
    chance = simulation.chance("stage")
    one = simulation.brokers[simulation.seed % 3]
    returns = [Return(each, chance.uniform(0, 1)) for each in simulation.computers]
    return Outage(tuple(replace(each, **of_one_broker) if each.computer is one else each for each in returns))


def one_returns_empty(simulation: Simulation) -> None:
    simulation.nemesis.begin_outage(_outage(simulation, fate=Fate.EMPTY))


def one_returns_as_an_old_copy(simulation: Simulation) -> None:
    simulation.nemesis.begin_outage(_outage(simulation, fate=Fate.OLD_COPY, after_s=0.0))


def two_of_three_return(simulation: Simulation) -> None:
    simulation.nemesis.begin_outage(_outage(simulation, is_late=True))


def _two_have(simulation: Simulation, fate: Fate) -> None:
    intact, *others = simulation.brokers
    simulation.nemesis.begin_outage(Outage((Return(intact, 8.0), *(Return(each, 0.0, fate) for each in others))))


def two_return_empty(simulation: Simulation) -> None:
    _two_have(simulation, Fate.EMPTY)


def two_return_as_old_copies(simulation: Simulation) -> None:
    _two_have(simulation, Fate.OLD_COPY)


def last_in_sync_loses_its_tail(simulation: Simulation) -> None:
    """The others have stopped cleanly, and return after it."""
    last, *others = simulation.brokers
    returns = (Return(last, 0.0, Fate.UNSYNCED_LOST), *(Return(each, 6.0) for each in others))
    simulation.nemesis.stop_in_turn(others[::-1], Outage(returns))


def last_in_sync_stays_away(simulation: Simulation) -> None:
    """The broker that has stopped cleanly before it is complete."""
    last, *others = simulation.brokers
    simulation.nemesis.stop_in_turn(others[::-1], Outage((Return(last, is_late=True), *map(Return, others))))
