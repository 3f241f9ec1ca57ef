"""Finds the move in the opposite direction, if there is one."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from corral.move.checkpoints.topic import SLOTS, fetch_progress
from corral.move.copy.loop_prevention import keeping_moves_from, moves_from
from corral.move.links import Links

if TYPE_CHECKING:
    from corral.move.checkpoints.ranges import OffsetMap
    from corral.move.endpoints import Endpoint

__all__ = ["fetch_copied_ends", "read_opposite"]


async def fetch_copied_ends(links: Links, other_id: str | None) -> dict[tuple[str, int], int]:
    """Where the records of this cluster begin that are not copies, in topics that were copied with their offsets.

    Raises LinkError, MoveError.
    """
    ends = {}
    for name in sorted(await keeping_moves_from(links, other_id)):
        for place, known in (await fetch_progress(links, name, range(SLOTS))).items():
            ends[place] = known.target_end
    return ends


def read_opposite(source: Endpoint, target: Endpoint, *, settled: bool = False) -> dict[tuple[str, int], OffsetMap]:
    """What was copied from the target to the source. For ``settled`` see :func:`fetch_progress`.

    Raises LinkError, MoveError.
    """

    async def read() -> dict[tuple[str, int], OffsetMap]:
        here, there = Links(source), Links(target)
        try:
            other_id = (await there.metadata()).cluster_id
            maps: dict[tuple[str, int], OffsetMap] = {}
            for name in sorted(await moves_from(here, other_id)):
                maps |= await fetch_progress(here, name, range(SLOTS), settled=settled)
            return maps
        finally:
            here.close()
            there.close()

    return asyncio.run(read())
