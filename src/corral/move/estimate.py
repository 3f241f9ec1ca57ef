"""How much a move has to copy, and how fast the source can be read."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.messages.cluster import (
    DescribableLogDirTopic,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
)
from corral.move.copy.reading import ReadOptions, reading
from corral.move.links import LinkError, Links

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.move.endpoints import Endpoint
    from corral.move.links import Place

__all__ = ["Estimate", "make_estimate"]

_TRIAL_S: Final = 1.0
_WAIT_S: Final = 3.0
"""For the first answer."""


class Estimate(NamedTuple):
    """What is known before a move."""

    sizes: dict[str, int]
    """The bytes of each topic; topics whose size this user may not see are missing."""
    bytes_per_s: float
    """As a short trial has read them; 0 if there is nothing to read."""


def make_estimate(source: Endpoint, starts: Mapping[tuple[str, int], int]) -> Estimate:
    """Ask for sizes, and read for a moment from the first offsets on. Raises MoveError."""

    async def measure() -> Estimate:
        links = Links(source)
        try:
            return Estimate(await _sizes(links, starts), await _try_reading(source, starts))
        except LinkError:
            return Estimate({}, 0.0)
        finally:
            links.close()

    return asyncio.run(measure()) if starts else Estimate({}, 0.0)


async def _sizes(links: Links, starts: Mapping[tuple[str, int], int]) -> dict[str, int]:
    leaders = await links.leaders(topic for topic, _ in starts)
    by_leader: defaultdict[Place, defaultdict[str, list[int]]] = defaultdict(lambda: defaultdict(list))
    for (topic, partition), leader in leaders.items():
        by_leader[leader][topic].append(partition)
    sizes: defaultdict[str, int] = defaultdict(int)
    for leader, topics in by_leader.items():
        wanted = [DescribableLogDirTopic(topic=topic, partitions=each) for topic, each in topics.items()]
        answer = await links.ask(leader, DescribeLogDirsRequest(topics=wanted), DescribeLogDirsResponse)
        for directory in answer.results:
            for found in directory.topics:
                sizes[found.name] += sum(each.partition_size for each in found.partitions if not each.is_future_key)
    return dict(sizes)


async def _try_reading(source: Endpoint, starts: Mapping[tuple[str, int], int]) -> float:
    loop = asyncio.get_running_loop()
    size = 0
    began_s = loop.time()
    async with reading(source, starts, ReadOptions()) as reader:
        while loop.time() < began_s + _TRIAL_S:
            chunks = await reader.next(_WAIT_S if not size else _TRIAL_S)
            size += sum(len(batch.data) for chunk in chunks for batch in chunk.batches)
            if all(chunk.position >= chunk.end for chunk in chunks):
                break
        return size / max(loop.time() - began_s, 0.001)
