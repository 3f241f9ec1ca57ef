"""A remote log: the part of one partition's log that is in the store (KIP-405).

Every replica lists and reads it. Only the leader changes it: see :mod:`~corral.kafka.tiers.leader`.
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left, insort
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.log.errors import OffsetOutOfRangeError
from corral.kafka.log.producer_state import snapshot as producer_snapshot
from corral.kafka.log.results import AWAITED, NOTHING, Slice, TimestampAndOffset
from corral.kafka.log.segment import NO_OFFSET, find_batch, read_headers
from corral.kafka.log.time_search import find_record_since
from corral.kafka.tiers import znodes
from corral.kafka.tiers.contents import (
    PRODUCERS,
    Contents,
    StoredSegment,
    read_names,
    topic_folder,
)
from corral.kafka.tiers.extent import Extent, View, find_segment, missing_ranges, reconciled, view_of
from corral.kafka.tiers.ownership import UNKNOWN_OWNER, record_claim
from corral.kafka.tiers.stores import StoreError
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from random import Random

    from corral.client import Client
    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.log.producer_state.producers import Producers
    from corral.kafka.log.segment import Segment
    from corral.kafka.replication.partition import Partition
    from corral.kafka.tiers.contents import Description, StoredTopic
    from corral.kafka.tiers.downloads import Downloads
    from corral.kafka.tiers.marker import MarkedStore
    from corral.kafka.tiers.ownership import Ownership
    from corral.kafka.tiers.settings import TierSettings
    from corral.kafka.tiers.threads import Threads
    from corral.system.clock import Clock
    from corral.system.metrics.rates import Rate
    from corral.system.repeated_warnings import RateLimitedLog

log = logging.getLogger(__name__)

T = TypeVar("T")

_LISTED_AGAIN_MS: Final = 5_000
"""The store is listed again if records are missing and the last list is older."""
_POLL_S: Final = 0.5
"""How often a search asks for records while other readers have all threads."""


@dataclass(slots=True)
class TierContext:
    """What the partitions of a broker share."""

    store: MarkedStore
    zookeeper: Client
    ownership: Ownership
    broker_id: int
    settings: TierSettings
    copiers: Threads
    readers: Threads
    downloads: Downloads
    copy_rate: Rate
    clock: Clock
    chance: Random
    limited_log: RateLimitedLog
    describe_topic: Callable[[str], StoredTopic]
    copy_slots: asyncio.Semaphore
    """A copy keeps its segment open, so no more copies begin than there are threads for."""
    is_known: Callable[[str, int], bool]
    """See :attr:`~corral.kafka.log.dirs.ports.LogHooks.is_known`."""
    copied_bytes: int = 0
    copied_segments: int = 0
    copy_failures: int = 0
    deleted_segments: int = 0


class Tier:
    """See the module. All methods are for the thread of the event loop."""

    def __init__(self, partition: Partition, context: TierContext) -> None:
        self.partition = partition
        self.topic_folder = topic_folder(partition.topic, partition.topic_id)
        self.folder = f"{self.topic_folder}{partition.index}/"
        self.segments: list[StoredSegment] = []
        """By their first offsets."""
        self.is_closed = False
        """Whether this broker no longer has the partition, or its topic has no tiered storage any more."""
        self.context = context
        self.extent = Extent()
        self.on_trimmed: Callable[[], Awaitable[None]] | None = None
        self.first_offset = 0
        """The start of the extent, or the end of a gap there."""
        self._listed_ms: int | None = None
        """When the segments were listed; None if they have to be listed before anything else."""
        self._listing: asyncio.Future[tuple[Contents, Extent]] | None = None
        self._error: tuple[StoreError, int] | None = None
        """Why the last list could not be read, and when."""
        self._is_doubted = False
        """Whether the last list was asked for because records were missing."""
        self._changes = 0
        """How often this broker has added or deleted segments: a list from before does not count."""

    def __repr__(self) -> str:
        return f"<Tier {self.folder}>"

    @property
    def end_offset(self) -> int:
        """The offset after the last record in the store; 0 if there is none."""
        return max((each.end_offset for each in self.segments), default=0)

    @property
    def start_offset(self) -> int:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        return min(self.first_offset, self._first_local_offset)

    @property
    def _first_local_offset(self) -> int:
        return max(self.partition.log.start_offset, self.partition.lost_head_end)

    @property
    def _is_all_local(self) -> bool:
        """Whether the broker's files have the whole log, so that readers need no store."""
        return self.first_offset >= self._first_local_offset

    def invalidate(self) -> None:
        """List the segments again before they are used: another broker may have copied some."""
        self._listed_ms = None
        self._changes += 1

    def close(self) -> None:
        """Stop listing the store."""
        self.is_closed = True
        if self._listing is not None:
            self._listing.cancel()

    # The list of segments

    async def list_contents(self) -> Contents:
        """What the folder has now. Raises StoreError."""
        return await self.context.readers.run(lambda: read_names(self.folder, self.context.store.objects(self.folder)))

    async def record(self, change: Callable[[Extent], Extent]) -> Extent:
        """Change the recorded extent atomically. Raises StoreError."""

        def change_fields(fields: znodes.Fields) -> znodes.Fields:
            old = Extent.from_json(fields)
            new = change(old)
            return (new if new.start == old.start else replace(new, start_epoch=self.partition.leader_epoch)).to_json()

        return Extent.from_json(
            await znodes.update(self.context.zookeeper, znodes.folder_path(self.folder), change_fields)
        )

    def local_offsets(self, extent: Extent) -> range:
        """The offsets on this broker that mean the same records as in ``extent``.

        After an unclean election, new records can have offsets that the last leader has deleted.
        """
        partition_log = self.partition.log
        end = partition_log.leader_epochs.end_of(extent.start_epoch)[1]
        return range(partition_log.start_offset, end if 0 <= end < extent.start else partition_log.end_offset)

    async def _read_extent(self) -> Extent:
        path = znodes.folder_path(self.folder)
        with znodes.as_store_error(path):
            return Extent.from_json(await znodes.read(self.context.zookeeper, path))

    async def _load(self) -> tuple[Contents, Extent]:
        try:
            contents = await self.list_contents()
        except StoreError:
            # The extent alone can show that the store has no record that readers need.
            self.first_offset = max(self.first_offset, (await self._read_extent()).start)
            raise
        if self._listed_ms is not None and self.partition.is_leader and self.extent.ends:
            # Only the leader changes it, so its reads continue while ZooKeeper is down.
            return contents, self.extent
        return contents, await self._read_extent()

    def _ask_for_list(self) -> asyncio.Future[tuple[Contents, Extent]]:
        if self._listing is None:
            changes = self._changes
            self._listing = asyncio.ensure_future(self._load())
            self._listing.add_done_callback(lambda listing: self._listed(listing, changes))
        return self._listing

    def _listed(self, listing: asyncio.Future[tuple[Contents, Extent]], changes: int) -> None:
        self._listing = None
        if listing.cancelled():
            return
        error = listing.exception()
        if self.is_closed:
            return
        if changes != self._changes:
            self._ask_for_list()
            return
        now_ms = self.context.clock.monotonic_ms()
        if error is None:
            self._error = None
            contents, extent = listing.result()
            view = view_of(contents, extent, self.partition.log.start_offset)
            self.use(view, extent if extent.generation is not None else extent.starting_at(view.start))
        else:
            self._error = error if isinstance(error, StoreError) else StoreError(str(error)), now_ms
        self.partition.remote_log_changed()

    def use(self, view: View, extent: Extent) -> None:
        """Take over a list that was read just now."""
        self._listed_ms = self.context.clock.monotonic_ms()
        self.segments = view.segments
        self.set_extent(extent)
        for first, end in self.lost_ranges():
            self.warn(f"the store has lost offsets {first} to {end - 1}, in {self.folder}")

    def set_extent(self, extent: Extent) -> None:
        """Use an extent that is recorded, and forget the segments before its start."""
        self._changes += 1
        self.extent = extent
        self.segments = [segment for segment in self.segments if segment.end_offset > extent.start]
        self.first_offset = extent.skip_gaps(extent.start, self.segments)

    def lost_ranges(self) -> list[tuple[int, int]]:
        """First and end offsets of the records that are neither deleted, nor in the store, nor on this broker."""
        missing = missing_ranges(
            self.segments, self.first_offset, min(self.partition.log.start_offset, self.extent.end)
        )
        return [(first, end) for first, end in missing if self.extent.skip_gaps(first, self.segments) < end]

    async def _know(self) -> None:
        """Return when the segments are listed. Raises StoreError."""
        while self._listed_ms is None:
            if self.is_closed:
                raise StoreError("the partition has left this broker, or has no tiered storage any more")
            await asyncio.shield(self._ask_for_list())

    def warn(self, text: str) -> None:
        """Log a warning about the partition, at a limited rate."""
        partition = self.partition
        self.context.limited_log.warn(
            f"{partition.topic}-{partition.index}", "%s-%d: %s", partition.topic, partition.index, text
        )

    # Reading

    def read(self, offset: int, max_bytes: int, *, at_least_one: bool) -> Slice:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`.

        Raises OffsetOutOfRangeError before the start of the log, and StorageError if the store does not give the
        records.
        """
        try:
            return self._read(offset, max_bytes, at_least_one=at_least_one)
        except StoreError as error:
            self.warn(f"consumers cannot read offset {offset}: {error}")
            raise StorageError(str(error), Path(self.folder)) from error

    def _read(self, offset: int, max_bytes: int, *, at_least_one: bool) -> Slice:
        if not self._is_listed(_LISTED_AGAIN_MS * 1000):
            return AWAITED
        if offset < self.start_offset:
            raise OffsetOutOfRangeError(offset, self.start_offset, self.partition.log.end_offset)
        segment = find_segment(self.segments, offset)
        if segment is None:
            if (following := self.extent.skip_gaps(offset, self.segments)) > offset:
                return self._read_from(following, max_bytes, at_least_one=at_least_one)
            # Another broker may have copied it just now.
            if self._listing is not None or not self._is_listed(_LISTED_AGAIN_MS if self._is_doubted else 0):
                self._is_doubted = True
                return AWAITED
            if self.partition.is_leader and self.extent.generation is not None and offset >= self.extent.end:
                # It was never stored, so the leader's next round records a gap.
                return AWAITED
            raise StoreError(
                "the store does not have it. To go on, delete all before the next records: `corral topic trim"
                f" {self.partition.topic} --partition {self.partition.index} --before OFFSET -b HOST:PORT`"
            )
        self._is_doubted = False
        name = self.folder + segment.name
        changed, downloads = self.partition.remote_log_changed, self.context.downloads
        description = downloads.description(name, changed)
        if description is None:
            return AWAITED
        number = description.piece_at(offset)
        piece = downloads.piece(name, description, number, changed)
        if piece is None:
            return AWAITED
        self._read_ahead(name, description, number + 1)
        found = find_batch(piece, 0, piece.size, offset, piece.size)
        is_last = number + 1 == len(description.pieces)
        following = segment.end_offset if is_last else description.pieces[number + 1].first_offset
        if found is None:
            # Compaction has left a gap here, before the topic got tiered storage.
            downloads.release(name, number)
            return self._read_from(following, max_bytes, at_least_one=at_least_one)
        position, _, size = found
        end = piece.size
        if end - position > max_bytes:
            if size > max_bytes and not at_least_one:
                return NOTHING
            above = find_batch(piece, position, piece.size, NO_OFFSET, position + max(max_bytes, size))
            if above is not None:
                end, following, _ = above
        if end == piece.size:
            downloads.release(name, number)
        return Slice(piece, position, end - position, following)

    def _read_from(self, offset: int, max_bytes: int, *, at_least_one: bool) -> Slice:
        """Continue after a gap, with records that every consumer may see."""
        return self.partition.read(offset, max_bytes, self.partition.last_stable_offset, at_least_one=at_least_one)

    def _is_listed(self, max_age_ms: int) -> bool:
        """Whether the segments are known, from a list that is not too old. If not, it is asked for."""
        now_ms = self.context.clock.monotonic_ms()
        if self._listed_ms is not None and now_ms - self._listed_ms < max_age_ms:
            return True
        if self._error is not None and now_ms - self._error[1] < _POLL_S * 1000:
            raise self._error[0]
        self._ask_for_list()
        return False

    def _read_ahead(self, name: str, description: Description, number: int) -> None:
        """Ask for the next piece now, because consumers read on."""
        if number < len(description.pieces):
            try:
                self.context.downloads.read_ahead(name, description, number)
            except StoreError:
                # Whoever needs the piece gets the error.
                return

    async def producers_at(self, offset: int) -> Producers | None:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        context, name = self.context, ""
        try:
            objects = await context.readers.run(partial(context.store.objects, self.folder))
            extent = await self._read_extent()
            if offset == extent.restored_at:
                # The leader has begun without the old producers, so its followers must not know them either.
                return None
            view = view_of(read_names(self.folder, objects), extent)
            for segment in (*view.expired, *view.segments):
                if segment.end_offset == offset:
                    name = f"{self.folder}{segment.name}{PRODUCERS}"
            if not name or all(each.name != name for each in objects):
                return None
            return producer_snapshot.decode(await context.readers.run(partial(context.store.get, name)), Path(name))
        except StoreError as error:
            raise StorageError(str(error), Path(self.folder)) from error

    async def restore_log(self) -> None:
        """Let the log of this broker, whose files are lost, go on after the records in the store.

        Raises StoreError, StorageError.
        """
        partition, context = self.partition, self.context
        contents, extent = await self._load()
        view = view_of(contents, extent)
        last = max(view.segments, key=lambda each: each.end_offset, default=None)
        end = view.start if last is None else last.end_offset
        if not end and not extent.ends:
            return
        epochs = (await _wait(partial(context.downloads.description, self.folder + last.name))).epochs if last else ()
        if partition.log.end_offset:
            return
        # With neither files nor a recorded claim, nothing shows that this cluster has written the segments.
        await record_claim(context.zookeeper, self.topic_folder, None, UNKNOWN_OWNER)
        init_id = context.store.init_id
        await self.record(
            lambda old: replace(reconciled(old, contents, range(end, end), old.generation, init_id), restored_at=end)
        )
        if end and partition.log.end_offset == 0 and not self.is_closed:
            _continue_log(partition.log, end, epochs)
            log.warning(
                "%r: the files of this broker are lost. The log goes on at %d, after the records in the store",
                partition,
                end,
            )

    def aborted_transactions(self, offset: int, last: int) -> list[tuple[int, int]]:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        if (following := self.extent.skip_gaps(offset, self.segments)) > offset:
            return self.partition.aborted_transactions(following, last)
        segment = find_segment(self.segments, offset)
        if segment is None:
            return []
        description = self.context.downloads.description(self.folder + segment.name, lambda: None)
        if description is None:
            raise StorageError("the description of the segment is not here", Path(segment.name))
        aborted, found = description.aborted, []
        for index in range(bisect_left(aborted, offset, key=lambda each: each.last_offset), len(aborted)):
            each = aborted[index]
            if each.first_offset <= last:
                found.append((each.producer_id, each.first_offset))
            if each.last_stable_offset > last:
                break
        if last >= segment.end_offset:
            # The segment ends with a gap, and the read has gone on behind it.
            found = list(dict.fromkeys([*found, *self.partition.aborted_transactions(segment.end_offset, last)]))
        return found

    async def find_since(self, timestamp: int) -> TimestampAndOffset | None:
        """The first record in the store that is not older than a time (ms since the epoch).

        Raises StoreError, StorageError.
        """
        if self._is_all_local:
            return None
        await self._know()
        downloads = self.context.downloads
        start = self.start_offset
        segments = tuple(self.segments)
        for index, segment in enumerate(segments):
            is_checked = segment.has_checked_timestamps
            times = [each.largest_timestamp for each in segments[index : index + 2]]
            if (
                segment.end_offset <= start
                or segment.newest_ms < timestamp
                or _is_older(times, timestamp, is_checked=is_checked)
            ):
                continue
            name = self.folder + segment.name
            description = await _wait(partial(downloads.description, name))
            for number in range(len(description.pieces)):
                times = [each.largest_timestamp for each in description.pieces[number : number + 2]]
                if _is_older(times, timestamp, is_checked=is_checked):
                    continue
                piece = await _wait(partial(downloads.piece, name, description, number))
                downloads.release(name, number)
                batches = read_headers(piece, 0, piece.size)
                search = partial(find_record_since, batches, piece.read, timestamp, start, NO_OFFSET)
                found = await self.context.readers.run(search)
                if found is not None:
                    return found
        return None

    async def first_record(self) -> TimestampAndOffset | None:
        """The first record of the whole log, if it is in the store. Raises StoreError."""
        if not self._is_all_local:
            await self._know()
        if self._is_all_local:
            return None
        start = self.start_offset
        segment = find_segment(self.segments, start)
        if segment is None:
            # It is lost. The consumer has to get the error there, and not skip it.
            return TimestampAndOffset(-1, start, -1)
        description = await _wait(partial(self.context.downloads.description, self.folder + segment.name))
        epochs = [epoch for epoch, begin in description.epochs if begin <= start]
        return TimestampAndOffset(-1, start, epochs[-1] if epochs else -1)

    async def last_record(self) -> TimestampAndOffset | None:
        """The last record in the store. Raises StoreError, also if the store is unreachable: tools probe it so."""
        await self.context.readers.run(self.context.store.check)
        await self._know()
        last = max(self.segments, key=lambda each: each.end_offset, default=None)
        return None if last is None else TimestampAndOffset(-1, last.end_offset - 1, last.epoch)

    # Changes by the leader

    def add(self, segment: StoredSegment) -> None:
        """This broker has copied a segment."""
        self._changes += 1
        if all(each.name != segment.name for each in self.segments[-2:]):  # a list may have found it first
            insort(self.segments, segment, key=lambda each: each.first_offset)

    def remove(self, segments: Iterable[StoredSegment]) -> None:
        """This broker has marked segments as obsolete."""
        self._changes += 1
        names = {each.name for each in segments}
        self.segments = [each for each in self.segments if each.name not in names]

    @property
    def waiting(self) -> list[Segment]:
        """The closed segments that are not in the store yet."""
        closed = self.partition.log.segments[:-1]
        ends = [each.base_offset for each in self.partition.log.segments[1:]]
        copied_end = self.partition.log.copied_end
        return [segment for segment, end in zip(closed, ends, strict=True) if end > copied_end]

    async def delete_before(self, offset: int) -> None:
        """Let the whole log begin at an offset, as the leader. Raises StoreError."""
        log.info("%s: a client deletes the records before offset %d", self.folder, offset)
        self.set_extent(await self.record(lambda extent: extent.starting_at(offset)))
        if self.on_trimmed is not None:
            await self.on_trimmed()


def _continue_log(log: PartitionLog, offset: int, epochs: Sequence[tuple[int, int]]) -> None:
    """Let an empty log go on where the records in the store end. Raises StorageError.

    ``epochs`` are the leader epochs of these records, with their first offsets.

    The log begins without producer state. Another cluster gives out the same producer ids again, and their batches
    would be dropped as duplicates. A transaction that the state shows as open has lost its marker, and no coordinator
    writes it again. Its outcome was known before the copy: the segments' descriptions list the aborted ones.
    """
    newest = log.leader_epochs.latest
    log.restart_at(offset, reason="the records in the store end there")
    for epoch, start in epochs:
        log.leader_epochs.assign(epoch, start)
    if newest is not None:
        log.begin_epoch(newest)


def _is_older(times: Sequence[int], timestamp: int, *, is_checked: bool) -> bool:
    """Whether a search can skip a segment or piece. ``times`` has its largest timestamp, and that of the next one.

    An unchecked timestamp leaves out the batches with -1 in their headers. Those are taken to be no newer than the next
    segment or piece: to read everything that was uploaded later than ``timestamp`` could take hours.
    """
    if is_checked:
        return times[0] < timestamp
    return len(times) > 1 and all(0 <= largest < timestamp for largest in times)


async def _wait(ask: Callable[[Callable[[], None]], T | None]) -> T:
    """Ask again and again until there is an answer."""
    while True:
        changed = asyncio.Event()
        answer = ask(changed.set)
        if answer is not None:
            return answer
        try:
            async with asyncio.timeout(_POLL_S):
                await changed.wait()
        except TimeoutError:
            continue
