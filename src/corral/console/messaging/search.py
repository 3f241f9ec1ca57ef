"""Looks through the records of a topic: the newest or the oldest first, or as they are written."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.console.errors import ConsoleError
from corral.console.messaging.records import fetch, leaders_of
from corral.kafka.client.errors import ClientError
from corral.kafka.protocol.partitions import EARLIEST, TopicPartition

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping, Sequence

    from corral.console.messaging.brokers import Brokers
    from corral.console.messaging.records import FoundRecord
    from corral.kafka.admin.cluster import TopicState
    from corral.kafka.client.connection import BrokerConnection

_BLOCK_MIN: Final = 50
_BLOCK_MAX: Final = 20_000
"""Records of a partition that are read at once when the newest come first."""
_LIVE_WAIT_MS: Final = 500
_QUEUED_MAX: Final = 16


class Progress(NamedTuple):
    """Records that were found since the last one, in order, and how far the search is."""

    records: list[FoundRecord]
    looked_at: int
    total: int
    """What there is to look at, as far as is known."""
    positions: dict[int, int]
    """Where a later search can go on, by partition."""
    skipped: Sequence[int] = ()
    """The partitions that cannot be read now."""


@dataclass(slots=True)
class _Part:
    """How far the search is in one partition. Records between ``low`` and ``high`` have not been looked at."""

    number: int
    low: int
    high: int
    block: int
    frontier: float
    """The time of the last record that was looked at."""
    waiting: deque[FoundRecord] = field(default_factory=deque)
    """What was found, in the order of the search, but may not be the next one of the whole topic."""

    @property
    def is_done(self) -> bool:
        return self.low >= self.high

    @property
    def needs_records(self) -> bool:
        return not self.is_done and not self.waiting


class Search:
    """One search through what a topic has now.

    The records of a partition keep the order of the log, whatever their timestamps. Partitions are merged by time.
    """

    def __init__(
        self,
        brokers: Brokers,
        topic: TopicState,
        keep: Callable[[FoundRecord], bool],
        *,
        is_newest_first: bool,
        only_committed: bool = True,
    ) -> None:
        self._brokers = brokers
        self._topic = topic
        self._keep = keep
        self._sign = -1 if is_newest_first else 1
        self._only_committed = only_committed
        self._connections: dict[int, BrokerConnection] = {}
        self._looked_at = 0

    async def run(
        self, partitions: Sequence[int] | None, limit: int, start: int | Mapping[int, int], end: Mapping[int, int]
    ) -> AsyncGenerator[Progress]:
        """Look at records until ``limit`` match.

        ``start`` has offsets, or is :data:`EARLIEST` or a time in ms since the epoch. ``end`` has offsets.
        """
        name = self._topic.name
        leaders = leaders_of(self._topic, partitions)
        ranges = await self._brokers.known_ranges(TopicPartition(name, each) for each in leaders)
        first: Mapping[int, int] = {}
        if isinstance(start, int):
            if start != EARLIEST:
                offsets = await self._brokers.offsets_at(ranges, start)
                first = {key.partition: offsets.get(key, end) for key, (_, end) in ranges.items()}
        else:
            first = start
        parts = []
        for number in leaders:
            if TopicPartition(name, number) not in ranges:
                continue
            low, high = ranges[TopicPartition(name, number)]
            low, high = max(low, first.get(number, low)), min(high, end.get(number, high))
            block = max(_BLOCK_MIN, limit // len(leaders))
            parts.append(_Part(number, low, max(low, high), block, -self._sign * math.inf))
        total = sum(each.high - each.low for each in parts)
        skipped = _skipped(self._topic, partitions, (each.number for each in parts))
        async with self._open_connections(leaders):
            left = limit
            while left > 0:
                todo = [each for each in parts if each.needs_records]
                if todo:
                    await self._look_further(todo, leaders)
                ready = self._take(parts, left)
                left -= len(ready)
                yield Progress(ready, self._looked_at, total, self._positions(parts), skipped)
                if all(each.is_done and not each.waiting for each in parts):
                    return

    @asynccontextmanager
    async def _open_connections(self, leaders: Mapping[int, int]) -> AsyncIterator[None]:
        """Connections of its own, so that large responses do not delay other requests."""
        try:
            for leader in set(leaders.values()):
                self._connections[leader] = await self._brokers.open_broker(leader)
            yield
        finally:
            for connection in self._connections.values():
                connection.close()

    async def _look_further(self, todo: list[_Part], leaders: Mapping[int, int]) -> None:
        """Read on in the partitions that hold the result up, because they may have the next record in time."""
        sign = self._sign
        next_time = min(sign * each.frontier for each in todo)
        chosen = [each for each in todo if sign * each.frontier == next_time]
        await asyncio.gather(*(self._read_block(each, self._connections[leaders[each.number]]) for each in chosen))

    async def _read_block(self, part: _Part, connection: BrokerConnection) -> None:
        start = part.low if self._sign > 0 else max(part.low, part.high - part.block)
        end = part.high
        position = start
        found: list[FoundRecord] = []
        is_first = True
        while position < end:
            response = await fetch(
                connection, self._topic, {part.number: position}, only_committed=self._only_committed
            )
            chunk = response[part.number]
            records = [each for each in chunk.records if each.record.offset < end]
            found += await asyncio.to_thread(_filter, self._keep, records)
            if records and (self._sign > 0 or is_first):
                part.frontier = records[0 if self._sign < 0 else -1].record.timestamp
                is_first = False
            if chunk.next_offset <= position:
                # Nothing more can be read now, for example because the rest is not replicated yet.
                position = end
                break
            self._looked_at += min(chunk.next_offset, end) - position
            position = chunk.next_offset
            if self._sign > 0:
                break
        if self._sign > 0:
            part.low = min(position, end)
        else:
            part.high = start
        part.waiting.extend(found[:: self._sign])
        if not found:
            part.block = min(part.block * 2, _BLOCK_MAX)

    def _take(self, parts: list[_Part], limit: int) -> list[FoundRecord]:
        """What was found and is certainly next: no partition can have anything before it."""
        sign = self._sign
        ready: list[FoundRecord] = []
        while len(ready) < limit and (heads := [each for each in parts if each.waiting]):
            part = min(heads, key=lambda each: sign * each.waiting[0].record.timestamp)
            bound = min((sign * each.frontier for each in parts if each.needs_records), default=math.inf)
            if sign * part.waiting[0].record.timestamp > bound:
                break
            ready.append(part.waiting.popleft())
        return ready

    def _positions(self, parts: list[_Part]) -> dict[int, int]:
        """The offset before which, or from which on, nothing was handed out."""
        if self._sign > 0:
            return {each.number: each.waiting[0].record.offset if each.waiting else each.low for each in parts}
        return {each.number: each.waiting[0].record.offset + 1 if each.waiting else each.high for each in parts}


def _skipped(topic: TopicState, wanted: Sequence[int] | None, readable: Iterable[int]) -> list[int]:
    return sorted(set(wanted or (each.partition for each in topic.partitions)).difference(readable))


def _filter(keep: Callable[[FoundRecord], bool], records: list[FoundRecord]) -> list[FoundRecord]:
    return [each for each in records if keep(each)]


async def follow(
    brokers: Brokers,
    topic: TopicState,
    partitions: Sequence[int] | None,
    keep: Callable[[FoundRecord], bool],
    *,
    only_committed: bool = True,
) -> AsyncGenerator[Progress]:
    """Records as they are written, from now on."""
    name = topic.name
    leaders = leaders_of(topic, partitions)
    ranges = await brokers.known_ranges(TopicPartition(name, each) for each in leaders)
    positions = {partition.partition: end for partition, (_, end) in ranges.items()}
    found: asyncio.Queue[tuple[list[FoundRecord], int] | ClientError | ConsoleError] = asyncio.Queue(_QUEUED_MAX)

    async def read(leader: int) -> None:
        own = {each: offset for each, offset in positions.items() if leaders[each] == leader}
        connection = await brokers.open_broker(leader)
        try:
            while True:
                response = await fetch(connection, topic, own, wait_ms=_LIVE_WAIT_MS, only_committed=only_committed)
                for number, chunk in response.items():
                    looked_at = chunk.next_offset - own[number]
                    own[number] = positions[number] = chunk.next_offset
                    if looked_at:
                        await found.put((await asyncio.to_thread(_filter, keep, chunk.records), looked_at))
        finally:
            connection.close()

    async def read_until_it_fails(leader: int) -> None:
        try:
            await read(leader)
        except (ClientError, ConsoleError) as error:
            await found.put(error)

    looked_at = 0
    readers = [asyncio.create_task(read_until_it_fails(leader)) for leader in set(leaders.values())]
    try:
        skipped = _skipped(topic, partitions, positions)
        yield Progress([], 0, 0, dict(positions), skipped)
        while True:
            next_found = await found.get()
            if isinstance(next_found, Exception):
                raise next_found
            records, count = next_found
            looked_at += count
            yield Progress(records, looked_at, looked_at, dict(positions), skipped)
    finally:
        for reader in readers:
            reader.cancel()
        await asyncio.gather(*readers, return_exceptions=True)
