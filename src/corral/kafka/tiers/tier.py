"""A remote log: the part of one partition's log that is in the store (KIP-405).

Every replica lists and reads it. Only the leader changes it: see :mod:`~corral.kafka.tiers.leader`.
"""

from __future__ import annotations

import asyncio
import io
import logging
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.log.errors import OffsetOutOfRangeError
from corral.kafka.log.producer_state import snapshot as producer_snapshot
from corral.kafka.log.results import AWAITED, NOTHING, Slice, TimestampAndOffset
from corral.kafka.log.segment import NO_OFFSET, find_batch, read_headers
from corral.kafka.log.time_search import find_record_since
from corral.kafka.tiers.contents import (
    PRODUCERS,
    START,
    Contents,
    StoredSegment,
    read_names,
    topic_folder,
)
from corral.kafka.tiers.stores import StoreError
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from random import Random

    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.log.producer_state.producers import Producers
    from corral.kafka.log.segment import Segment
    from corral.kafka.replication.partition import Partition
    from corral.kafka.tiers.contents import Description, StoredTopic
    from corral.kafka.tiers.downloads import Downloads
    from corral.kafka.tiers.settings import TierSettings
    from corral.kafka.tiers.stores import Store, StoredObject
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

    store: Store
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
    is_known: Callable[[str, int], bool] = lambda _topic, _partition: False
    """See :attr:`~corral.kafka.log.dirs.manager.LogManager.is_known`."""
    copied_bytes: int = 0
    copied_segments: int = 0
    copy_failures: int = 0
    deleted_segments: int = 0


class Tier:
    """See the module. All methods are for the thread of the event loop."""

    def __init__(self, partition: Partition, context: TierContext) -> None:
        self.partition = partition
        self.folder = f"{topic_folder(partition.topic, partition.topic_id)}{partition.index}/"
        self.segments: list[StoredSegment] = []
        """By their first offsets."""
        self.is_closed = False
        """Whether this broker no longer has the partition, or its topic has no tiered storage any more."""
        self.is_deleted = False
        """Whether nothing of it may stay in the store."""
        self.context = context
        self.obsolete: list[StoredSegment] = []
        self.deleted_before = 0
        """Clients have deleted the records before this offset."""
        self._listed_ms: int | None = None
        """When the segments were listed; None if they have to be listed before anything else."""
        self._listing: asyncio.Future[list[StoredObject]] | None = None
        self._error: tuple[StoreError, int] | None = None
        """Why the last list could not be read, and when."""
        self._is_doubted = False
        """Whether the last list was asked for because records were missing."""
        self._changes = 0
        """How often this broker has added or deleted segments: a list from before does not count."""

    def __repr__(self) -> str:
        return f"<Tier {self.folder}>"

    @property
    def size(self) -> int:
        """Bytes of the records that are only in the store."""
        first = self.partition.log.first_stored_offset
        return sum(each.size for each in self.segments if each.end_offset <= first)

    @property
    def end_offset(self) -> int:
        """The offset after the last record in the store; 0 if there is none."""
        return max((each.end_offset for each in self.segments), default=0)

    @property
    def start_offset(self) -> int:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        start = self.partition.log.start_offset
        if self._listed_ms is None:
            return min(self.deleted_before, start)
        first = next((each.first_offset for each in self.segments if each.end_offset > self.deleted_before), start)
        return min(max(first, self.deleted_before), start)

    def invalidate(self) -> None:
        """List the segments again before they are used: another broker may have copied some."""
        self._listed_ms = None

    # The list of segments

    def _ask_for_list(self) -> asyncio.Future[list[StoredObject]]:
        if self._listing is None:
            store, folder = self.context.store, self.folder
            changes = self._changes
            self._listing = self.context.readers.run(partial(store.objects, folder))
            self._listing.add_done_callback(lambda listing: self._listed(listing, changes))
        return self._listing

    def _listed(self, listing: asyncio.Future[list[StoredObject]], changes: int) -> None:
        self._listing = None
        if listing.cancelled() or self.is_closed:
            return
        if changes != self._changes:
            self._ask_for_list()
            return
        now_ms = self.context.clock.monotonic_ms()
        error = listing.exception()
        if error is None:
            self._error = None
            self.use(read_names(self.folder, listing.result()))
        else:
            self._error = error if isinstance(error, StoreError) else StoreError(str(error)), now_ms
        self.partition.remote_log_changed()

    def use(self, contents: Contents) -> None:
        """Take over a list that was read just now."""
        self._listed_ms = self.context.clock.monotonic_ms()
        self.segments = contents.segments
        self.obsolete = contents.obsolete
        self.deleted_before = max(self.deleted_before, contents.start_offset)
        for each in contents.segments:
            if each.is_lost:
                self.warn(f"the store has lost {self.folder}{each.name}.log")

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
        segment = self._find(offset)
        if segment is None or segment.is_lost:
            # Another broker may have copied it just now.
            if self._listing is not None or not self._is_listed(_LISTED_AGAIN_MS if self._is_doubted else 0):
                self._is_doubted = True
                return AWAITED
            raise StoreError("the store does not have it. To go on, delete the records before the next ones")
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
            end = self.partition.log.end_offset
            return self.partition.read(following, max_bytes, end, at_least_one=at_least_one)
        position, _, size = found
        end = piece.size
        if end - position > max_bytes:
            if size > max_bytes and not at_least_one:
                return NOTHING
            above = find_batch(piece, position, piece.size, NO_OFFSET, position + max(max_bytes, size))
            if above is not None:
                end, following, _ = above
        return Slice(piece, position, end - position, following)

    def _is_listed(self, max_age_ms: int) -> bool:
        """Whether the segments are known, from a list that is not too old. If not, it is asked for."""
        now_ms = self.context.clock.monotonic_ms()
        if self._listed_ms is not None and now_ms - self._listed_ms < max_age_ms:
            return True
        if self._error is not None and now_ms - self._error[1] < _POLL_S * 1000:
            raise self._error[0]
        self._ask_for_list()
        return False

    def _find(self, offset: int) -> StoredSegment | None:
        """The segment that has an offset."""
        following = bisect_right(self.segments, offset, key=lambda each: each.first_offset)
        # Two leaders may have copied the same records, and divided them at other offsets.
        for segment in reversed(self.segments[max(following - 4, 0) : following]):
            if segment.end_offset > offset:
                return segment
        return None

    def _read_ahead(self, name: str, description: Description, number: int) -> None:
        """Ask for the next piece now, because consumers read on."""
        if number < len(description.pieces):
            try:
                self.context.downloads.piece(name, description, number, lambda: None)
            except StoreError:
                # Whoever needs the piece gets the error.
                return

    async def producers_at(self, offset: int) -> Producers | None:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        context, name = self.context, ""
        try:
            objects = await context.readers.run(partial(context.store.objects, self.folder))
            for segment in read_names(self.folder, objects).segments:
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
        await self._know()
        last = max(self.segments, key=lambda each: each.end_offset, default=None)
        if last is None:
            return
        description = await _wait(partial(context.downloads.description, self.folder + last.name))
        if partition.log.end_offset == 0 and len(partition.replicas) > 1:
            # Followers begin with this snapshot, and must not know the old producers either.
            ending = [each for each in self.segments if each.end_offset == last.end_offset]
            names = [f"{self.folder}{each.name}{PRODUCERS}" for each in ending]
            await context.copiers.run(partial(context.store.delete, names))
        if partition.log.end_offset == 0 and not self.is_closed:
            _continue_log(partition.log, last.end_offset, description.epochs)
            log.warning(
                "%r: the files of this broker are lost. The log goes on at %d, after the records in the store",
                partition,
                last.end_offset,
            )

    def aborted_transactions(self, offset: int, last: int) -> list[tuple[int, int]]:
        """See :class:`~corral.kafka.replication.partition.RemoteLog`."""
        segment = self._find(offset)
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
        return found

    async def find_since(self, timestamp: int) -> TimestampAndOffset | None:
        """The first record in the store that is not older than a time (ms since the epoch).

        Raises StoreError, StorageError.
        """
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
                batches = read_headers(piece, 0, piece.size)
                search = partial(find_record_since, batches, piece.read, timestamp, start, NO_OFFSET)
                found = await self.context.readers.run(search)
                if found is not None:
                    return found
        return None

    async def first_record(self) -> TimestampAndOffset | None:
        """The first record of the whole log, if it is in the store. Raises StoreError."""
        await self._know()
        start = self.start_offset
        segment = self._find(start)
        if segment is None:
            return None
        description = await _wait(partial(self.context.downloads.description, self.folder + segment.name))
        epochs = [epoch for epoch, begin in description.epochs if begin <= start]
        return TimestampAndOffset(-1, start, epochs[-1] if epochs else -1)

    async def last_record(self) -> TimestampAndOffset | None:
        """The last record in the store. Raises StoreError."""
        await self._know()
        last = max(self.segments, key=lambda each: each.end_offset, default=None)
        return None if last is None else TimestampAndOffset(-1, last.end_offset - 1, last.epoch)

    # Changes by the leader

    def add(self, segment: StoredSegment) -> None:
        """This broker has copied a segment."""
        self._changes += 1
        self.segments.append(segment)

    def remove(self, segments: Sequence[StoredSegment]) -> None:
        """This broker is going to delete segments."""
        self._changes += 1
        gone = set(segments)
        self.segments = [segment for segment in self.segments if segment not in gone]
        self.obsolete = [segment for segment in self.obsolete if segment not in gone]

    @property
    def waiting(self) -> list[Segment]:
        """The closed segments that are not in the store yet."""
        closed = self.partition.log.segments[:-1]
        ends = [each.base_offset for each in self.partition.log.segments[1:]]
        copied_end = self.partition.log.copied_end
        return [segment for segment, end in zip(closed, ends, strict=True) if end > copied_end]

    async def delete_before(self, offset: int) -> None:
        """Let the whole log begin at an offset, as the leader. Raises StoreError."""
        await self._know()
        if offset <= self.start_offset and offset <= self.deleted_before:
            return
        log.info("%s: a client deletes the records before offset %d", self.folder, offset)
        await self.mark(f"{offset:020d}{START}")
        self.deleted_before = max(self.deleted_before, offset)

    async def mark(self, name: str) -> None:
        """Write an empty object."""
        await self.context.copiers.run(partial(self.context.store.put, self.folder + name, io.BytesIO()))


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
