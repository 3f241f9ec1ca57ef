"""The first and the last offsets of partitions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from corral.move.links import LinkError, say

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.move.links import Links, Place

__all__ = ["EARLIEST", "fetch_ends", "fetch_firsts", "fetch_offset"]

_LATEST: Final = -1
EARLIEST: Final = -2


async def fetch_ends(links: Links, places: Iterable[tuple[str, int]]) -> dict[tuple[str, int], int]:
    """The offset after the last record of each partition. Raises LinkError, MoveError."""
    return await _fetch(links, places, _LATEST)


async def fetch_firsts(links: Links, places: Iterable[tuple[str, int]]) -> dict[tuple[str, int], int]:
    """The first offset of each partition that is not deleted. Raises LinkError, MoveError."""
    return await _fetch(links, places, EARLIEST)


async def _fetch(links: Links, places: Iterable[tuple[str, int]], timestamp: int) -> dict[tuple[str, int], int]:
    wanted = list(places)
    leaders = await links.leaders(topic for topic, _ in wanted)
    offsets = {}
    for place in wanted:
        if place not in leaders:
            raise LinkError(f"{place[0]}-{place[1]} has no leader at the moment")
        offsets[place] = await fetch_offset(links, leaders[place], place, timestamp)
    return offsets


async def fetch_offset(links: Links, leader: Place, place: tuple[str, int], timestamp: int) -> int:
    """The result of ListOffsets for one partition; -1 if no record matches. Raises LinkError, MoveError."""
    partition = ListOffsetsPartition(partition_index=place[1], timestamp=timestamp)
    request = ListOffsetsRequest(replica_id=-1, topics=[ListOffsetsTopic(name=place[0], partitions=[partition])])
    result = (await links.ask(leader, request, ListOffsetsResponse)).topics[0].partitions[0]
    if result.error_code:
        raise LinkError(f"{place[0]}-{place[1]} at {links.address}: {say(result.error_code)}")
    return result.offset
