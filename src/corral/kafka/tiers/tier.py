"""The part of one partition's log that is in the store.

The leader copies closed segments there and deletes them when retention says so. Every replica can read them.
"""

from __future__ import annotations

import asyncio
import io
import logging
from bisect import bisect_right
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.log.errors import OffsetOutOfRangeError
from corral.kafka.log.files import OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX, file_name
from corral.kafka.log.producer_state import snapshot as producer_snapshot
from corral.kafka.log.producer_state import transaction_index
from corral.kafka.log.results import AWAITED, NOTHING, Slice, TimestampAndOffset
from corral.kafka.log.retention import newest_ms
from corral.kafka.log.segment import NO_OFFSET, find_batch, read_headers
from corral.kafka.log.time_search import find_record_since
from corral.kafka.tiers.contents import (
    DESCRIPTION,
    ENDINGS,
    OBSOLETE,
    PRODUCERS,
    START,
    TOPIC,
    Contents,
    StoredSegment,
    new_token,
    read_names,
    segment_name,
    topic_folder,
)
from corral.kafka.tiers.copy_lag import is_due
from corral.kafka.tiers.copying import SegmentFiles, copy_segment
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
ABANDONED_MS: Final = 86_400_000
"""After this time, the unfinished copy of another broker is not under way any more."""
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
        self._context = context
        self._obsolete: list[StoredSegment] = []
        self._deleted_before = 0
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
        self._led_epoch = -1
        """The leader epoch in which this broker has begun to copy."""
        self._described = b""
        """What the store knows of the topic."""
        self._is_working = False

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
        """See :class:`~corral.kafka.replication.partition.OldRecords`."""
        start = self.partition.log.start_offset
        if self._listed_ms is None:
            return min(self._deleted_before, start)
        first = next((each.first_offset for each in self.segments if each.end_offset > self._deleted_before), start)
        return min(max(first, self._deleted_before), start)

    def leader_changed(self) -> None:
        """Another broker may have copied segments meanwhile."""
        self._listed_ms = None
        self._led_epoch = -1
        self.partition.log.copied_end = 0

    # The list of segments

    def _ask_for_list(self) -> asyncio.Future[list[StoredObject]]:
        if self._listing is None:
            store, folder = self._context.store, self.folder
            changes = self._changes
            self._listing = self._context.readers.run(partial(store.objects, folder))
            self._listing.add_done_callback(lambda listing: self._listed(listing, changes))
        return self._listing

    def _listed(self, listing: asyncio.Future[list[StoredObject]], changes: int) -> None:
        self._listing = None
        if listing.cancelled() or self.is_closed:
            return
        if changes != self._changes:
            self._ask_for_list()
            return
        now_ms = self._context.clock.monotonic_ms()
        error = listing.exception()
        if error is None:
            self._error = None
            self._use(read_names(self.folder, listing.result()))
            self._listed_ms = now_ms
        else:
            self._error = error if isinstance(error, StoreError) else StoreError(str(error)), now_ms
        self.partition.old_records_changed()

    def _use(self, contents: Contents) -> None:
        self.segments = contents.segments
        self._obsolete = contents.obsolete
        self._deleted_before = max(self._deleted_before, contents.start_offset)
        for each in contents.segments:
            if each.is_lost:
                self._complain(f"the store has lost {self.folder}{each.name}.log")

    async def _know(self) -> None:
        """Return when the segments are listed. Raises StoreError."""
        while self._listed_ms is None:
            if self.is_closed:
                raise StoreError("the partition has left this broker, or has no tiered storage any more")
            await asyncio.shield(self._ask_for_list())

    def _complain(self, text: str) -> None:
        partition = self.partition
        self._context.limited_log.warn(
            f"{partition.topic}-{partition.index}", "%s-%d: %s", partition.topic, partition.index, text
        )

    # Reading

    def read(self, offset: int, max_bytes: int, *, at_least_one: bool) -> Slice:
        """See :class:`~corral.kafka.replication.partition.OldRecords`.

        Raises OffsetOutOfRangeError before the start of the log, and StorageError if the store does not give the
        records.
        """
        try:
            return self._read(offset, max_bytes, at_least_one=at_least_one)
        except StoreError as error:
            self._complain(f"consumers cannot read offset {offset}: {error}")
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
        changed, downloads = self.partition.old_records_changed, self._context.downloads
        description = downloads.description(name, changed)
        if description is None:
            return AWAITED
        number = description.piece_at(offset)
        piece = downloads.piece(name, description, number, changed)
        if piece is None:
            return AWAITED
        self._read_ahead(name, description, number + 1)
        found = find_batch(piece, 0, piece.size, offset, piece.size)
        if found is None:
            # Compaction has left a gap here, before the topic got tiered storage.
            is_last = number + 1 == len(description.pieces)
            following = segment.end_offset if is_last else description.pieces[number + 1].first_offset
            end = self.partition.log.end_offset
            return self.partition.read(following, max_bytes, end, at_least_one=at_least_one)
        position, _, size = found
        end = piece.size
        if end - position > max_bytes:
            above = find_batch(piece, position, piece.size, NO_OFFSET, position + max_bytes)
            end = above[0] if above is not None else end
            if end <= position:
                if not at_least_one:
                    return NOTHING
                end = position + size
        return Slice(piece, position, end - position)

    def _is_listed(self, max_age_ms: int) -> bool:
        """Whether the segments are known, from a list that is not too old. If not, it is asked for."""
        now_ms = self._context.clock.monotonic_ms()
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
                self._context.downloads.piece(name, description, number, _nothing)
            except StoreError:
                # Whoever needs the piece gets the error.
                return

    async def producers_at(self, offset: int) -> Producers | None:
        """See :class:`~corral.kafka.replication.partition.OldRecords`."""
        context, name = self._context, ""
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
        partition, context = self.partition, self._context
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

    def aborted_transactions(self, offset: int) -> list[tuple[int, int]]:
        """See :class:`~corral.kafka.replication.partition.OldRecords`."""
        segment = self._find(offset)
        if segment is None:
            return []
        description = self._context.downloads.description(self.folder + segment.name, _nothing)
        if description is None:
            raise StorageError("the description of the segment is not here", Path(segment.name))
        return [(each.producer_id, each.first_offset) for each in description.aborted if each.last_offset >= offset]

    async def find_since(self, timestamp: int) -> TimestampAndOffset | None:
        """The first record in the store that is not older than a time (ms since the epoch).

        Raises StoreError, StorageError.
        """
        await self._know()
        downloads = self._context.downloads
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
                found = await self._context.readers.run(search)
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
        description = await _wait(partial(self._context.downloads.description, self.folder + segment.name))
        epochs = [epoch for epoch, begin in description.epochs if begin <= start]
        return TimestampAndOffset(-1, start, epochs[-1] if epochs else -1)

    async def last_record(self) -> TimestampAndOffset | None:
        """The last record in the store. Raises StoreError."""
        await self._know()
        last = max(self.segments, key=lambda each: each.end_offset, default=None)
        return None if last is None else TimestampAndOffset(-1, last.end_offset - 1, last.epoch)

    # The leader's work

    async def work(self) -> None:
        """Copy what is due, and delete what has expired. Only one call at a time does something."""
        if self._is_working or self.is_closed or not self.partition.is_leader:
            return
        self._is_working = True
        epoch = self.partition.leader_epoch
        try:
            if self._led_epoch != epoch:
                await self._begin_to_lead(epoch)
            while self._next_segment() is not None:
                async with self._context.copy_slots:
                    may_copy = self._may_change(epoch) and not self.partition.log.config.remote_log_copy_disable
                    if not may_copy or not await self._copy_next(epoch):
                        break
            if self._may_change(epoch):
                await self._expire()
                await self._describe_topic()
        except (StoreError, StorageError, OSError) as error:
            self._context.copy_failures += 1
            self._complain(f"old segments stay on this broker for now: {error}")
        finally:
            self._is_working = False

    async def _describe_topic(self) -> None:
        """Let the store know how to create the topic again. The leader of the first partition does so."""
        topic = self.partition.topic
        if self.partition.index or not self.segments:
            return
        described = self._context.describe_topic(topic).encode()
        if described != self._described:
            name = f"{topic_folder(topic, self.partition.topic_id)}{TOPIC}"
            await self._context.copiers.run(partial(self._context.store.put, name, io.BytesIO(described)))
            self._described = described
            if self.is_deleted:
                await self._context.copiers.run(partial(self._context.store.delete, [name]))

    def _leads(self, epoch: int) -> bool:
        return not self.is_closed and self.partition.is_leader and self.partition.leader_epoch == epoch

    def _may_change(self, epoch: int) -> bool:
        return self._leads(epoch) and self._context.is_known(self.partition.topic, self.partition.index)

    async def _begin_to_lead(self, epoch: int) -> None:
        """Find out what is copied, and remove what was not copied completely."""
        context = self._context
        store, folder = context.store, self.folder
        objects = await context.copiers.run(partial(store.objects, folder))
        if not self._leads(epoch):
            return
        contents = read_names(folder, objects)
        partition_log = self.partition.log
        # A replica without the last records may have become the leader. These records are not part of the log now.
        wrong = []
        for each in contents.segments:
            end = partition_log.leader_epochs.end_of(each.epoch)[1]
            if 0 <= end < each.end_offset:
                wrong.append(each)
        if wrong:
            log.warning(
                "%s: %d segments in the store have records that are not part of the log any more. They stay there "
                "until retention removes them",
                folder,
                len(wrong),
            )
            for each in wrong:
                await self._mark(f"{each.name}{OBSOLETE}")
            contents.segments[:] = [each for each in contents.segments if each not in wrong]
            contents.obsolete.extend(wrong)
        self._use(contents)
        self._listed_ms = context.clock.monotonic_ms()
        copied_end = max((each.end_offset for each in self.segments if not each.is_lost), default=0)
        partition_log.copied_end = min(copied_end, partition_log.end_offset)
        self.partition.old_records_changed()
        before_ms = context.clock.wall_ms() - ABANDONED_MS
        names = [
            each.name
            for each, broker_id in contents.unfinished
            if broker_id == context.broker_id or each.modified_ms < before_ms
        ]
        if names:
            log.info("%s: removing %d objects of copies that were interrupted", folder, len(names))
            await context.copiers.run(partial(store.delete, names))
        self._led_epoch = epoch

    async def _copy_next(self, epoch: int) -> bool:
        """Copy the oldest segment that is not in the store. False if none is due."""
        context, partition_log = self._context, self.partition.log
        found = self._next_segment()
        if found is None:
            return False
        segment, end_offset = found
        if segment.largest_record_timestamp is None:
            # The next round copies it.
            partition_log.check_timestamps()
        if segment.largest_record_timestamp is None:
            return False
        age_ms = context.clock.wall_ms() - (newest_ms(segment) or 0)
        newer_bytes = sum(each.size for each in partition_log.segments if each.base_offset >= end_offset)
        if not is_due(partition_log.config, age_ms, newer_bytes):
            return False
        files = self._files(segment, end_offset, segment.largest_record_timestamp)
        settings = context.settings
        limit = settings.remote_log_manager_copy_max_bytes_per_second
        while wait_ms := context.copy_rate.wait_ms(limit, context.clock.monotonic_ms()):
            await asyncio.sleep(wait_ms / 1000)
        last_epoch = files.epochs[-1][0] if files.epochs else -1
        identity = (
            files.first_offset,
            end_offset,
            files.largest_timestamp,
            last_epoch,
            context.broker_id,
            new_token(context.chance),
        )
        name = self.folder + segment_name(*identity)
        truncations = partition_log.truncations
        context.copy_rate.add(files.end - files.start, limit, context.clock.monotonic_ms())
        size = await context.copiers.run(partial(copy_segment, context.store, name, files))
        context.copied_bytes += size
        context.copied_segments += 1
        if self.is_deleted:
            await context.copiers.run(partial(context.store.delete_all, self.folder))
        if not self._leads(epoch) or partition_log.truncations != truncations:
            self._listed_ms = None
            return False
        self._changes += 1
        self.segments.append(StoredSegment(*identity, size, context.clock.wall_ms()))
        partition_log.copied_end = end_offset
        return True

    @property
    def waiting(self) -> list[Segment]:
        """The closed segments that are not in the store yet."""
        closed = self.partition.log.segments[:-1]
        ends = [each.base_offset for each in self.partition.log.segments[1:]]
        copied_end = self.partition.log.copied_end
        return [segment for segment, end in zip(closed, ends, strict=True) if end > copied_end]

    def _next_segment(self) -> tuple[Segment, int] | None:
        """The oldest closed segment with records that are not in the store, and its end."""
        partition_log = self.partition.log
        for segment, following in pairwise(partition_log.segments):
            end = following.base_offset
            if end > partition_log.last_stable_offset:
                return None
            if end > partition_log.copied_end and segment.size:
                return segment, end
        return None

    def _files(self, segment: Segment, end_offset: int, largest_timestamp: int) -> SegmentFiles:
        """What has to be copied of a segment. The rest is in the store, from a leader with other segments."""
        partition_log = self.partition.log
        found = segment.find(max(segment.base_offset, partition_log.copied_end))
        start, first_offset = found[:2] if found else (0, segment.base_offset)
        aborted = []
        for each in partition_log.segments:
            if each.base_offset < segment.base_offset or not each.has_aborted:
                continue
            entries = transaction_index.read(each.path(TRANSACTION_INDEX))
            aborted += [entry for entry in entries if entry.first_offset < end_offset]
            if any(entry.last_stable_offset >= end_offset for entry in entries):
                break
        return SegmentFiles(
            segment.file(),
            start,
            segment.size,
            max(first_offset, segment.base_offset),
            segment.base_offset,
            largest_timestamp,
            segment.path(OFFSET_INDEX),
            segment.path(TIME_INDEX),
            partition_log.directory / file_name(end_offset, PRODUCER_SNAPSHOT),
            [entry for entry in partition_log.leader_epochs.entries if entry[1] < end_offset],
            [entry for entry in aborted if entry.last_offset >= first_offset],
            segment.checked_times,
        )

    # Deleting

    async def _expire(self) -> None:
        """Delete the segments that ``retention.ms`` and ``retention.bytes`` do not keep, the oldest first."""
        partition_log = self.partition.log
        config = partition_log.config
        now_ms = self._context.clock.wall_ms()

        def is_old(segment: StoredSegment) -> bool:
            return config.retention_ms >= 0 and now_ms - segment.newest_ms > config.retention_ms

        excess = self.size + partition_log.size - config.retention_bytes if config.retention_bytes >= 0 else -1
        expired = []
        for segment in self.segments:
            # What is on this broker, too, is counted there.
            is_excess = excess >= segment.size and segment.end_offset <= partition_log.first_stored_offset
            if not (segment.end_offset <= self._deleted_before or is_excess or is_old(segment)):
                break
            excess -= segment.size
            expired.append(segment)
        expired += [segment for segment in self._obsolete if is_old(segment)]
        await self._delete(
            expired,
            f"retention.ms={config.retention_ms}, retention.bytes={config.retention_bytes}, and clients have deleted "
            f"the records before offset {self._deleted_before}",
        )

    async def _delete(self, segments: Sequence[StoredSegment], reason: str) -> None:
        """Delete segments. The log begins later before the first object is gone."""
        if not segments:
            return
        self._changes += 1
        gone = set(segments)
        self.segments = [each for each in self.segments if each not in gone]
        self._obsolete = [each for each in self._obsolete if each not in gone]
        context, folder = self._context, self.folder
        log.info(
            "%s: deleting %d segments in the store, offsets %d to %d: %s",
            *(folder, len(segments), segments[0].first_offset, segments[-1].end_offset, reason),
        )
        # Without its description a segment does not count, so the deletion may be interrupted after that.
        descriptions = [f"{folder}{each.name}{DESCRIPTION}" for each in segments]
        others = [f"{folder}{each.name}{ending}" for each in segments for ending in ENDINGS if ending != DESCRIPTION]
        await context.copiers.run(partial(context.store.delete, descriptions))
        await context.copiers.run(partial(context.store.delete, others))
        context.deleted_segments += len(segments)

    async def delete_before(self, offset: int) -> None:
        """Let the whole log begin at an offset, as the leader. Raises StoreError."""
        await self._know()
        if offset <= self.start_offset and offset <= self._deleted_before:
            return
        log.info("%s: a client deletes the records before offset %d", self.folder, offset)
        await self._mark(f"{offset:020d}{START}")
        self._deleted_before = max(self._deleted_before, offset)

    async def _mark(self, name: str) -> None:
        """Write an empty object."""
        await self._context.copiers.run(partial(self._context.store.put, self.folder + name, io.BytesIO()))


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


def _nothing() -> None:
    """Nobody waits for it."""


async def _wait(ask: Callable[[Callable[[], None]], T | None]) -> T:
    """Ask again and again until there is an answer."""
    while True:
        changed = asyncio.Event()
        answer = ask(changed.set)
        if answer is not None:
            return answer
        try:
            await asyncio.wait_for(changed.wait(), _POLL_S)
        except TimeoutError:
            continue
