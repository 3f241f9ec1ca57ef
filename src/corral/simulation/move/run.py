"""A simulation of a move or a backup, from its seed to its verdict."""

from __future__ import annotations

import asyncio
import random
import tempfile
import traceback
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.kafka.copying.errors import CopyError
from corral.ops.backup.archive import BackupError
from corral.simulation.move.applications import ORDERS, SETTINGS
from corral.simulation.move.clusters import Clusters, Scenario
from corral.simulation.move.invariants import Invariant, ViolationError
from corral.simulation.move.moving import Move
from corral.simulation.move.operating import Operator
from corral.simulation.move.restoring import BackupAndRestore
from corral.simulation.world.computer import LIVENESS, PROGRAM
from corral.simulation.world.loop import MOMENT_S, LivelockError, Loop
from corral.simulation.world.simulation import watched_logs

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

_SILENCE_S: Final = 200.0
"""A simulation hangs if nothing is added to its trace for this long."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a simulation."""

    seed: int
    scenario: Scenario
    violations: list[str]
    digest: str
    counts: Counter[str]

    def __str__(self) -> str:
        outcome = "; ".join(self.violations[:3]) or "nothing wrong"
        kind = "random operator" if self.scenario.steps else "backup and restore" if self.scenario.is_backup else "move"
        return f"seed {self.seed}: {outcome} ({kind})"


def draw_scenario(seed: int, *, seconds: float = 15, faults: bool = True, brokers: int | None = None) -> Scenario:
    """The scenario that belongs to a seed. With its faults, a round takes about two seconds."""
    rng = random.Random(f"{seed} scenario")
    return Scenario(
        is_backup=seed % 3 == 2,
        overlaps=rng.random() < 0.5,
        keeps_offsets=rng.random() < 0.4,
        moves_back=rng.random() < 0.5,
        topics=tuple(rng.sample([topic for topic in SETTINGS if topic != ORDERS], 2)),
        brokers=brokers or rng.choice((1, 1, 1, 2, 3)),
        rounds=max(1, round(seconds / 2)),
        faults=faults,
        deletions=rng.choice((0, 0, 2)),
    )


def draw_operator(seed: int, *, seconds: float = 15, faults: bool = True, brokers: int | None = None) -> Scenario:
    """The random operator's scenario for a seed. Most have no faults, because the order of the steps is the subject."""
    return Scenario(brokers=brokers or 1, faults=faults and seed % 4 == 3, steps=max(1, round(seconds * 2)))


def simulate(
    seed: int, scenario: Scenario, *, show: Callable[[str], object] | None = None, with_logs: bool = False
) -> Verdict:
    """Run one simulation. ``show`` gets each line of the trace at once, ``with_logs`` with what the programs log."""
    with tempfile.TemporaryDirectory(prefix="corral-simulation-") as directory:
        world = Clusters(seed, scenario, Path(directory), show)
        world.trace.tell("scenario", str(scenario))
        with watched_logs(world.trace, [("corral.move", world.warnings)], shown=with_logs):
            _play(world)
        world.trace.tell("end", f"network {world.network.delivered:08x}, {world.timeline.steps} steps")
        return Verdict(seed, scenario, world.violations, world.trace.digest, world.trace.counts)


def _play(world: Clusters) -> None:
    kind = Operator if world.scenario.steps else BackupAndRestore if world.scenario.is_backup else Move
    story, host = kind(world), world.add_host("users")
    host.loop = loop = Loop(world.timeline, host, world.uncaught)
    try:
        for computer in world.computers:
            computer.start()
        playing, lines = loop.create_task(story.play()), 0
        while lines < (lines := len(world.trace.lines)):
            world.timeline.run(world.timeline.now + _SILENCE_S, lambda: playing.done() or bool(world.violations))
        if playing.done():
            _judge(world, playing.exception())
        elif not world.violations:
            world.broke(LIVENESS, f"nothing has happened for {_SILENCE_S:g} s")
        for task in sorted(asyncio.all_tasks(loop), key=hash):
            task.cancel()
        world.timeline.run(world.timeline.now + 2 * MOMENT_S)
    except LivelockError as error:
        world.broke(LIVENESS, str(error))
    finally:
        host.process_dies(silently=False)
        loop.kill()
        for computer in world.computers:
            if computer.is_up:
                computer.turn_off()


def _judge(world: Clusters, error: BaseException | None) -> None:
    if isinstance(error, ViolationError):
        world.broke(*str(error).split(": ", 1))
    elif isinstance(error, CopyError | BackupError):
        world.broke(Invariant.NO_FALSE_ALARM, str(error))
    elif error is not None:
        world.trace.aside("users", "".join(traceback.format_exception(error)))
        world.broke(PROGRAM, repr(error))


def simulate_drawn(
    seed: int,
    *,
    seconds: float,
    faults: bool,
    brokers: int | None = None,
    operator: bool = False,
    show: Callable[[str], object] | None = None,
    with_logs: bool = False,
) -> Verdict:
    """Run the simulation that belongs to a seed."""
    scenario = (draw_operator if operator else draw_scenario)(seed, seconds=seconds, faults=faults, brokers=brokers)
    return simulate(seed, scenario, show=show, with_logs=with_logs)
