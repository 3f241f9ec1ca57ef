"""Draws outages. Each kills all nodes, is decidable, and leaves one in-sync copy of every partition whole."""

import random
from dataclasses import dataclass, replace
from enum import StrEnum

NODES = (1, 2, 3)
METADATA_DISK, SECOND_DISK = DISKS = (0, 1)
"""Both hold partitions."""
_PAUSES_S = (0, 0, 0, 0, 1, 1, 3, 3, 12)
"""The longest exceeds a broker's session timeout."""


class Fate(StrEnum):
    """What happens to a disk while its node is down."""

    WHOLE = "whole"
    UNSYNCED_LOST = "without its unsynced tail"
    DAMAGED = "damaged partitions"
    DAMAGED_METADATA = "damaged metadata"
    EMPTY = "empty"
    OLD_COPY = "a copy from the previous outage"
    SNAPSHOT = "a snapshot of the running node"


class Step(StrEnum):
    """What an operator does to one node, besides the outage."""

    FILES = "removes, empties or replaces segments and indexes"
    ABSENCE = "first leaves it down while tombstones expire"


@dataclass(frozen=True)
class Return:
    """How a node comes back, ``pause_s`` after the previous one."""

    node: int
    pause_s: float = 0
    fate: Fate = Fate.WHOLE
    disks: tuple[int, ...] = DISKS

    @property
    def rolls_voter_back(self) -> bool:
        """A metadata log that is cut at the damage looks like an old copy, too."""
        return METADATA_DISK in self.disks and self.fate in (Fate.OLD_COPY, Fate.SNAPSHOT, Fate.DAMAGED_METADATA)

    def __str__(self) -> str:
        disk = "" if self.disks == DISKS else f" (disk {self.disks[0]})"
        return f"+{self.pause_s} s node {self.node} {self.fate}{disk}"


@dataclass(frozen=True)
class Outage:
    """All nodes are killed after ``load_s`` of service. ``seed`` decides the details of damage."""

    seed: str
    load_s: float
    returns: tuple[Return, ...]
    is_power_failure: bool = False
    """All disks lose their unsynced tail. Only before such an outage do the nodes flush every record."""
    is_last_late: bool = False
    """The last node stays away until the others have had time to serve without it."""
    step: tuple[Step, int] | None = None
    """An operator's step, and its node."""

    def two_suffice(self, *, flushes: bool) -> bool:
        """Whether service must resume before the last node returns. ``flushes`` is the setting they return with."""
        if self.is_power_failure and not flushes:
            # A node cannot tell whether flushing was switched off before the power failure or after it.
            return False
        early = self.returns[:-1]
        return self.is_last_late and all(
            back.fate is Fate.WHOLE and self.step != (Step.FILES, back.node) for back in early
        )

    @property
    def cuts_power(self) -> bool:
        return self.is_power_failure or any(back.fate is Fate.UNSYNCED_LOST for back in self.returns)

    def __str__(self) -> str:
        cause = "power failure" if self.is_power_failure else "kill -9"
        step = "" if self.step is None else f"; at node {self.step[1]} an operator {self.step[0]}"
        return f"{cause}; {', '.join(map(str, self.returns))}{', late' * self.is_last_late}{step}"


def draw(seed: int, number: int, *, with_steps: bool = False) -> Outage:
    """One outage of a schedule. It does not depend on the others, so it can be played alone."""
    name = f"{seed}/{number}"
    rng = random.Random(name)
    fate = rng.choice((*Fate, Fate.EMPTY, Fate.EMPTY, Fate.DAMAGED))
    disks = rng.choice((DISKS, DISKS, (METADATA_DISK,), (SECOND_DISK,)))
    disks = {Fate.WHOLE: DISKS, Fate.DAMAGED_METADATA: (METADATA_DISK,)}.get(fate, disks)
    # The second node keeps what its voter has synced, so a majority of voters is intact.
    second = rng.choice([(Fate.WHOLE, DISKS)] * 4 + [(Fate.UNSYNCED_LOST, DISKS), (Fate.EMPTY, (SECOND_DISK,))])
    fates = ((fate, disks), second, (Fate.WHOLE, DISKS))
    nodes = rng.sample(NODES, len(NODES))
    returns = [Return(node, rng.choice(_PAUSES_S), *loss) for node, loss in zip(nodes, fates, strict=True)]
    rng.shuffle(returns)
    # No protocol can decide a majority that includes an old voter, so the intact voters meet first.
    returns.sort(key=lambda back: back.rolls_voter_back)
    is_last_late = rng.random() < 0.3 or returns[-1].rolls_voter_back
    outage = Outage(name, rng.uniform(1, 4), tuple(returns), rng.random() < 0.3, is_last_late)
    # The step is drawn last, so the rest of the schedule is the same without it. The last node stays whole.
    step = rng.choice((Step.FILES, Step.FILES, Step.ABSENCE)), rng.choice(nodes[:2])
    return replace(outage, step=step) if with_steps else outage
