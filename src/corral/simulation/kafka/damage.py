"""Chooses damage to the logs of a broker: a lost end, a flipped bit, a lost segment or a lost directory."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from corral.simulation.kafka.stored import CHECKED_FROM, read_batches, segments
from corral.simulation.world.disk import Damage

if TYPE_CHECKING:
    import random


def draw_damage(volume: Path, chance: random.Random) -> Damage | None:
    """Choose damage to the newest segment of some log; None if there are no records."""
    logs = [segments(each) for each in sorted(volume.glob("*-[0-9]"))]
    written = [Path(log[-1][1]) for log in logs if log and any(read_batches(log[-1][1]))]
    if not written:
        return None
    path = chance.choice(written)
    batches = [each.data for each in read_batches(str(path))]
    index = chance.randrange(len(batches))
    start = sum(map(len, batches[:index]))
    within = chance.randrange(CHECKED_FROM, len(batches[index]))
    choices = [Damage(path, start, b""), Damage(path, start + within, b"")] * 2
    choices += [Damage(path, 0, b"", removes=True), Damage(path.parent, 0, b"", removes=True)]
    # After a clean stop a broker does not read its records again, so only consumers would find a flipped bit.
    if not (volume / ".kafka_cleanshutdown").exists():
        choices += [Damage(path, start + within, bytes([batches[index][within] ^ (1 << chance.randrange(8))]))] * 3
    return chance.choice(choices)
