"""Outages: computers die at once, and return in any order, with whatever is left on their disks.

No computer waits until its return is safe. The checkers decide what had to survive.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from corral.simulation.world.computer import LIVENESS, Computer
from corral.simulation.world.disk import Fate

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from corral.simulation.world.loop import Timeline
    from corral.simulation.world.trace import Trace

LOSSES: Final = (Fate.DAMAGED, Fate.EMPTY, Fate.OLD_COPY)
"""The fates that take synced data."""
PATIENCE_S: Final = 45.0
"""How long the computers that are back may take to serve without the others."""
_RETURN_WITHIN_S: Final = (0.02, 0.5, 2.0, 8.0)
"""From less than any timeout to more than all of them."""
_POLL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class Return:
    """When and how a computer comes back."""

    computer: Computer[Any]
    after_s: float = 0.0
    fate: Fate = Fate.WHOLE
    """What happens to its disks while it is down, apart from the outage's own loss of power."""
    volume: Path | None = None
    """The one disk that has this fate; None for all disks of the computer."""
    is_late: bool = False
    """Whether ``after_s`` begins only when the others are back and serve what they must."""


@dataclass(frozen=True, slots=True)
class Outage:
    """The computers that die together."""

    returns: tuple[Return, ...]
    loses_power: bool = False
    """If not, the programs are killed."""
    is_calm: bool = True
    """Whether other faults are repaired and rest meanwhile. Only then is service demanded before the late returns."""


class Outages:
    """Draws and plays outages, one at a time. :attr:`Computer.mishaps` records what they do to disks.

    Args:
        what_lacks: says what must be served by the computers that are back, but is not; empty if nothing. It is asked
            in a calm outage, from the last early return on. The late computers have :attr:`Computer.is_away` set.
        losses: the fates, among :data:`LOSSES`, that are drawn.
    """

    def __init__(
        self,
        timeline: Timeline,
        computers: Sequence[Computer[Any]],
        chance: random.Random,
        trace: Trace,
        broke: Callable[[Any, str], None],
        what_lacks: Callable[[Outage], str],
        losses: Sequence[Fate] = LOSSES,
    ) -> None:
        self._timeline = timeline
        self._computers = computers
        self._chance = chance
        self._trace = trace
        self._broke = broke
        self._what_lacks = what_lacks
        self._losses = losses
        self.current: Outage | None = None
        """The outage from which some computer has not returned yet."""

    def draw(self) -> Outage:
        """An outage of all computers. Mostly one has a loss, because then the most must survive."""
        chance, computers = self._chance, list(self._computers)
        unlucky = chance.sample(computers, chance.choice((0, 0, 1, 1, 1, 1, chance.randint(1, len(computers)))))
        late = chance.sample(computers, chance.choice((0, 1, 1, chance.randrange(len(computers)))))
        within_s = chance.choice(_RETURN_WITHIN_S)
        returns = tuple(
            self._draw_return(
                each,
                chance.choice(_RETURN_WITHIN_S) if each in late else within_s,
                is_unlucky=each in unlucky,
                is_late=each in late,
            )
            for each in computers
        )
        return Outage(returns, loses_power=chance.random() < 0.4, is_calm=chance.random() < 0.7)

    def draw_for(self, computer: Computer[Any]) -> Outage:
        """An outage of one computer, which has a loss. Other faults go on."""
        only = self._draw_return(computer, self._chance.choice(_RETURN_WITHIN_S), is_unlucky=True, is_late=False)
        return Outage((only,), loses_power=self._chance.random() < 0.4, is_calm=False)

    def _draw_return(self, computer: Computer[Any], within_s: float, *, is_unlucky: bool, is_late: bool) -> Return:
        chance = self._chance
        fate = chance.choice((*self._losses, *self._losses, Fate.UNSYNCED_LOST)) if is_unlucky else Fate.WHOLE
        volume = chance.choice((None, *computer.volumes))
        return Return(computer, chance.uniform(0, within_s), fate, volume, is_late)

    def play(self, outage: Outage) -> None:
        """Begin an outage. Call :meth:`Nemesis.begin_outage` instead, which also calms the other faults."""
        assert self.current is None
        self.current = outage
        names = ", ".join(each.computer.host.name + " (late)" * each.is_late for each in outage.returns)
        self._trace.tell("nemesis", f"{'calm ' * outage.is_calm}outage of {names}")
        for each in outage.returns:
            each.computer.is_away = True
            if outage.loses_power:
                each.computer.cut_power()
            else:
                each.computer.kill()
        for each in outage.returns:
            each.computer.suffer(each.fate, each.volume)
        early = [each for each in outage.returns if not each.is_late]
        self._bring_back(early, lambda: self._await_service(outage, self._timeline.now + PATIENCE_S))

    def _bring_back(self, returns: Sequence[Return], then: Callable[[], None]) -> None:
        def start(computer: Computer[Any]) -> None:
            computer.is_away = False
            computer.start()
            if not any(each.computer.is_away for each in returns):
                then()

        for each in returns:
            self._timeline.after(each.after_s, partial(start, each.computer))
        if not returns:
            then()

    def _await_service(self, outage: Outage, deadline: float) -> None:
        late = [each for each in outage.returns if each.is_late]
        missing = self._what_lacks(outage) if outage.is_calm and late else ""
        if not missing:
            self._bring_back(late, self._end)
        elif self._timeline.now < deadline:
            self._timeline.after(_POLL_S, lambda: self._await_service(outage, deadline))
        else:
            names = ", ".join(each.computer.host.name for each in late)
            self._broke(LIVENESS, f"{PATIENCE_S:g} s after all but {names} have returned: {missing}")

    def _end(self) -> None:
        self._trace.tell("nemesis", "all have returned from the outage")
        self.current = None
