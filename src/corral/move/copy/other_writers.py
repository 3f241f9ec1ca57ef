"""Finds late copies: those that would follow a newer record of another writer at the target.

In a compacted topic a late copy would replace the newer value of its key for good. So the copier stops there, unless
the user has chosen otherwise. In other topics it only changes the order, and the partition is named.

Timestamps tell which record is newer, and an equal one counts as newer. But a record that a move in the opposite
direction has brought to the source is older than all that follow it there, whatever the clocks say.

Other writers leave gaps between the offsets of copies. So with one writer, nothing is read from the target.
"""

from __future__ import annotations

import logging
import math
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, Self

from corral.kafka.client.errors import ClientError, UnavailableError
from corral.kafka.client.reading import fetch
from corral.kafka.client.reading.walking import read_chunks
from corral.kafka.copying.batches import NO_LIMIT, without
from corral.kafka.copying.errors import PartitionError
from corral.kafka.copying.reading import read_state, reading
from corral.kafka.protocol.partitions import LATEST
from corral.kafka.records.batch import BatchHeader
from corral.move.checkpoints.ranges import OffsetMap
from corral.move.checkpoints.topic import write_state
from corral.move.copy.key_index import KeyIndex, Version
from corral.move.late_copies import Late, LateCopies, Outcome
from corral.move.opposite import read_opposite
from corral.move.state import PRODUCER

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping, Sequence

    from corral.kafka.client.reading.fetch import Chunk
    from corral.kafka.copying.batches import Copied, CopiedRange
    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.reading import ReadOptions
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.kafka.records.batch import Record

_GAPS_MAX: Final = 100
"""Further gaps are joined, and the copies between them are read, too."""
_FEW_OFFSETS: Final = 1000
"""Reading this many costs less than a search by time for each later batch."""

log = logging.getLogger("corral.move")


@dataclass(slots=True)
class _Watch:
    """What is known about the other writers of one partition of the target."""

    partition: TopicPartition
    copies: OffsetMap
    """What earlier copiers have written."""
    end: int = 0
    """All offsets below this one have a copy, were read, or are among the gaps."""
    has_marker: bool = False
    """Whether the marker of the last transaction takes one offset from the end on."""
    gaps: list[range] = field(default_factory=list)
    """Offsets that may have records of other writers, and were not read."""
    searched_ms: float = math.inf
    """The gaps have no record with this timestamp or a later one."""
    newest: Version | None = None
    """Of the other writers' records that were read."""
    is_named: bool = False
    sent: list[Copied] = field(default_factory=list)
    """The batches of the open transaction; only the first one, unless keys are compared."""
    source_end: int = 0
    """The source's high watermark."""
    indexed_until: int = 0
    """The key index has the source's records below this offset, as far as they were not copied."""

    def reach(self, offset: int) -> None:
        """Take the offsets from the end to this one for a gap."""
        if offset > self.end + self.has_marker:
            self.add_gap(range(self.end, offset))
            self.end, self.has_marker = offset, False

    def add_gap(self, gap: range) -> None:
        if gap:
            self.gaps.append(gap)
            self.searched_ms = math.inf
        if len(self.gaps) > _GAPS_MAX:
            self.gaps[:2] = [range(self.gaps[0].start, self.gaps[1].stop)]

    def may_have_newer(self, timestamp: int) -> bool:
        is_unsearched = bool(self.gaps) and timestamp < self.searched_ms
        return is_unsearched or (self.newest is not None and self.newest.timestamp >= timestamp)


class OtherWriters:
    """The guard of one copier. Use it with ``with``. Methods raise ClientError, CopyError."""

    def __init__(
        self, source: CopyClient, target: CopyClient, move: str, choices: Mapping[str, LateCopies], options: ReadOptions
    ) -> None:
        """``choices`` has the compacted topics, and ``options`` are those of the copier's reader."""
        self._source = source
        self._target = target
        self._move = move
        self._choices = choices
        self._options = options
        self._watches: dict[TopicPartition, _Watch] = {}
        self._index = KeyIndex()
        self._copiers: set[int] | None = None
        self._opposite: Mapping[TopicPartition, OffsetMap] = {}
        self._opposite_until: Mapping[TopicPartition, int] | None = None
        """The opposite maps have all copies below these offsets of the source."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._index.close()

    async def begin(self, copies: Mapping[TopicPartition, OffsetMap]) -> None:
        """Watch these partitions, given their checkpoints."""
        for partition, end in (await self._target.offsets(copies, LATEST)).items():
            known = copies[partition]
            # Copies that keep their offsets have no marker.
            watch = _Watch(partition, known, known.target_end, has_marker=known.target_end != known.source_end)
            for start, stop in ((0, known.target_start), *known.gaps):
                watch.add_gap(range(start, stop))
            watch.reach(end)
            self._watches[partition] = watch

    def _compares_keys(self, partition: TopicPartition) -> bool:
        return self._choices.get(partition.topic, LateCopies.APPEND) is not LateCopies.APPEND

    def _oldest_ms(self, watch: _Watch, batches: Sequence[Copied]) -> int | None:
        """The oldest timestamp of these copies. None if they cannot be late, or that need not be said again."""
        if not batches or not (watch.gaps or watch.newest):
            return None
        if self._compares_keys(watch.partition):
            oldest_ms = min(batch.oldest_ms() for batch in batches)
        elif watch.is_named:
            return None
        else:
            oldest_ms = min(BatchHeader.at(batch.data).base_timestamp for batch in batches)
        return oldest_ms if watch.may_have_newer(oldest_ms) else None

    def takes_long(self, chunks: Sequence[Chunk[Copied]]) -> bool:
        """Whether :meth:`screen` may read so much that an open transaction would time out."""
        compared = (chunk for chunk in chunks if self._compares_keys(chunk.partition))
        return any(self._oldest_ms(self._watches[chunk.partition], chunk.batches) is not None for chunk in compared)

    async def screen(self, chunks: Sequence[Chunk[Copied]]) -> list[Chunk[Copied]]:
        """The chunks as they may be written. Raises PartitionError for a late copy that must not be."""
        # A late copy that is only found after it was written costs an aborted transaction.
        beginning = [
            chunk.partition
            for chunk in chunks
            if chunk.batches and self._compares_keys(chunk.partition) and not self._watches[chunk.partition].sent
        ]
        for partition, end in (await self._target.offsets(beginning, LATEST) if beginning else {}).items():
            self._watches[partition].reach(end)
        return [await self._screen(self._watches[chunk.partition], chunk) for chunk in chunks]

    async def _screen(self, watch: _Watch, chunk: Chunk[Copied]) -> Chunk[Copied]:
        watch.source_end = chunk.end
        if late := await self._find_late(watch, chunk.batches):
            (record, newer), topic = late[0], watch.partition.topic
            if self._choices.get(topic) is not LateCopies.SKIP:
                stopped = Late(watch.partition, Outcome.STOPPED, record.offset, newer.offset)
                await write_state(self._target, stopped.entry(self._move))
                raise PartitionError(watch.partition, stopped.reason(self._move))
            await self._name(watch, Late(watch.partition, Outcome.SKIPPED, record.offset, newer.offset))
            offsets, max_bytes = {record.offset for record, _ in late}, self._options.max_bytes.get(topic, NO_LIMIT)
            return chunk._replace(
                batches=[rest for each in chunk.batches for rest in without(each, offsets, max_bytes)]
            )
        return chunk

    def add_sent(self, batches: Mapping[TopicPartition, Sequence[Copied]]) -> None:
        """Remember batches of the open transaction."""
        for partition, found in batches.items():
            sent = self._watches[partition].sent
            sent += found if self._compares_keys(partition) else () if sent else found[:1]

    async def confirm(self, copied: Mapping[TopicPartition, Sequence[CopiedRange]]) -> None:
        """Check what others have written meanwhile. Raises UnavailableError if the transaction must not commit."""
        for partition, ranges in copied.items():
            watch, has_gaps = self._watches[partition], False
            for each in ranges:
                has_gaps |= each.target > watch.end + watch.has_marker
                watch.reach(each.target)
                watch.end, watch.has_marker = each.target + each.length, False
            sent, watch.sent, watch.has_marker = watch.sent, [], True
            if has_gaps and (late := await self._find_late(watch, sent)):
                written = OffsetMap()
                written.add(ranges, ranges[-1].source + ranges[-1].length)
                if any(newer.offset < (written.to_target(record.offset) or 0) for record, newer in late):
                    raise UnavailableError(f"{partition}: another writer at the target has just written the same key")

    async def _find_late(self, watch: _Watch, batches: Sequence[Copied]) -> list[tuple[Record, Version]]:
        """The late copies that would replace a value, each with the newer record. Other late copies are only named."""
        if (oldest_ms := self._oldest_ms(watch, batches)) is None:
            return []
        first = batches[0].sources[0][0]
        if not self._compares_keys(watch.partition):
            await self._check_order(watch, first, oldest_ms)
            return []
        async with aclosing(self._read_gaps(watch, first, oldest_ms)) as found:
            async for others in found:
                self._index.add(f"target {watch.partition}", others, by_time=True)
        if not watch.may_have_newer(oldest_ms):
            return []
        records = (record for batch in batches for record in batch.records())
        late = [
            (record, newer)
            for record, newer in self._index.find(f"target {watch.partition}", records)
            if _is_late(Version.of(record), newer) and await self._is_unseen(watch, newer, record.offset)
        ]
        if late and self._choices.get(watch.partition.topic) is LateCopies.STOP:
            return await self._without_replaced(watch, first, late)
        return late

    async def _check_order(self, watch: _Watch, first: int, oldest_ms: int) -> None:
        """Name the partition if another writer has a newer record than copies from an offset of the source on."""

        async def name_if_newer(other: Version) -> bool:
            if other.timestamp >= oldest_ms and await self._is_unseen(watch, other, first):
                await self._name(watch, Late(watch.partition, Outcome.APPENDED, first, other.offset))
            return watch.is_named

        if watch.newest is not None and await name_if_newer(watch.newest):
            return
        try:
            async with aclosing(self._read_gaps(watch, first, oldest_ms)) as found:
                async for others in found:
                    for other in others:
                        if await name_if_newer(Version(other.offset, other.timestamp, b"")):
                            return
        except ClientError as error:
            if error.is_retriable:
                raise
            # Copying needs only the ACL Write.
            log.warning("%s: copies may follow newer records of another writer: %s", watch.partition, error)
            watch.is_named = True

    async def _name(self, watch: _Watch, late: Late) -> None:
        if not watch.is_named:
            await write_state(self._target, late.entry(self._move))
            log.warning("%s: %s", watch.partition, late.reason(self._move))
            watch.is_named = True

    async def _read_gaps(self, watch: _Watch, first: int, oldest_ms: int) -> AsyncGenerator[list[Record]]:
        """Read what may be newer than copies from an offset of the source on, and shrink the gaps by that."""
        if not watch.gaps or oldest_ms >= watch.searched_ms:
            return
        start = 0
        if sum(map(len, watch.gaps)) > _FEW_OFFSETS:
            if self._opposite_until is None:
                await self._read_opposite()
            seen = self._seen_until(watch, first)
            watch.gaps = [rest for gap in watch.gaps if (rest := range(max(gap.start, seen), gap.stop))]
            if watch.gaps and oldest_ms > 0:
                found = await self._target.offset(watch.partition, oldest_ms)
                start = watch.end if found < 0 else found
        for gap in watch.gaps:
            async with aclosing(self._read_others(watch, range(max(gap.start, start), gap.stop))) as batches:
                async for records in batches:
                    newest = max(records, key=lambda record: (record.timestamp, record.offset))
                    if watch.newest is None or newest.timestamp >= watch.newest.timestamp:
                        watch.newest = Version.of(newest)
                    yield records
        watch.gaps = [rest for gap in watch.gaps if (rest := range(gap.start, min(gap.stop, start)))]
        watch.searched_ms = oldest_ms

    async def _read_others(self, watch: _Watch, offsets: range) -> AsyncGenerator[list[Record]]:
        """The records of other writers. Those behind an open transaction count, because they may commit."""
        if offsets and self._copiers is None:
            entries, _ = await read_state(self._target)
            producers = {int(key[1]): value["move"] for key, value in entries.items() if key[0] == PRODUCER}
            self._copiers = {producer for producer, move in producers.items() if move == self._move}
        copiers, position, partition = self._copiers or (), offsets.start, watch.partition
        for only_committed in (True, False):

            async def unpack(fetched: fetch.Fetched, *, only_committed: bool = only_committed) -> list[Record]:
                return [
                    record
                    for header, records in fetched.decode(only_committed=only_committed)
                    if not header.is_control and not (header.is_transactional and header.producer_id in copiers)
                    for record in records
                    if record.offset < offsets.stop and not watch.copies.has_target(record.offset)
                ]

            if position < offsets.stop:
                options = fetch.ReadOptions({partition: offsets.stop}, only_committed=only_committed)
                async with aclosing(read_chunks(self._target, partition, position, unpack, options)) as chunks:
                    async for chunk in chunks:
                        position = max(position, chunk.position)
                        if chunk.batches:
                            yield [*chunk.batches]
        if position < offsets.stop:
            raise UnavailableError(f"{self._target.address} does not show offset {position} of {partition} yet")

    async def _read_opposite(self) -> None:
        until = {partition: watch.source_end for partition, watch in self._watches.items()}
        async with self._source.another() as source:
            self._opposite, self._opposite_until = await read_opposite(source, self._target), until

    def _seen_until(self, watch: _Watch, offset: int) -> int:
        """The target's records below the result have copies at the source before this offset."""
        return self._opposite.get(watch.partition, OffsetMap()).to_source(offset)

    async def _is_unseen(self, watch: _Watch, other: Version, offset: int) -> bool:
        """Whether the source lacked a record of the target when it got its own at this offset."""
        if other.offset < self._seen_until(watch, offset):
            return False
        if self._opposite_until is None or offset >= self._opposite_until[watch.partition]:
            await self._read_opposite()
        return other.offset >= self._seen_until(watch, offset)

    async def _without_replaced(
        self, watch: _Watch, first: int, late: list[tuple[Record, Version]]
    ) -> list[tuple[Record, Version]]:
        """Leave out the late copies whose keys end with the right value, as in a topic that was restored first."""
        partition, name = watch.partition, f"source {watch.partition}"
        until = self._options.until
        position, end = max(first, watch.indexed_until), watch.source_end if until is None else until[partition]
        if position < end:
            options = replace(self._options, until={partition: end})
            async with reading(self._source, {partition: position}, options) as reader:
                while position < end:
                    for chunk in await reader.next(None):
                        self._index.add(
                            name, (each for batch in chunk.batches for each in batch.records()), by_time=False
                        )
                        watch.indexed_until, position = chunk.position, end if chunk.is_at_end else chunk.position
        last = {record.offset: version for record, version in self._index.find(name, (record for record, _ in late))}
        return [
            (record, newer)
            for record, newer in late
            if record.offset not in last
            or (
                _is_late(last[record.offset], newer) and await self._is_unseen(watch, newer, last[record.offset].offset)
            )
        ]


def _is_late(copy: Version, other: Version) -> bool:
    return other.timestamp >= copy.timestamp and other.digest != copy.digest
