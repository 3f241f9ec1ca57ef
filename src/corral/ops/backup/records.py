"""Saves the records of a partition as objects, and reads them again."""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Final

import cramjam

from corral.kafka.admin.identity import Identity
from corral.kafka.admin.offsets import list_offsets
from corral.kafka.client.errors import ClientError
from corral.kafka.client.reading.events import AnotherLogError
from corral.kafka.copying.batches import NO_LIMIT, select
from corral.kafka.copying.inventory import describe_open, read_identities
from corral.kafka.copying.reading import ReadOptions, check_ends, reading
from corral.kafka.copying.topic_settings import batch_limit
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import HEADER_BYTES, BatchHeader, scan_records
from corral.kafka.records.compression import decompress
from corral.kafka.records.fetched import whole_batches
from corral.ops.backup.archive import BATCHES, DELETED, PLAIN_BATCHES, BackupError, RecordObject
from corral.ops.backup.deleted_keys import has_deleted_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from corral.kafka.client.reading.fetch import Chunk
    from corral.kafka.copying.batches import Copied
    from corral.kafka.copying.client import CopyClient
    from corral.kafka.records.batch import Record
    from corral.ops.backup.archive import Archive, RecordingArchive
    from corral.ops.backup.plan import StoredPlan, Topic
    from corral.registry.copying.sightings import Sightings

_OBJECT_BYTES: Final = 32 << 20
_WAIT_S: Final = 1.0
_ZSTD_LEVEL: Final = 3
_DAY_MS: Final = 86_400_000
"""The default of delete.retention.ms."""

log = logging.getLogger("corral.move")


async def check_cluster(source: CopyClient, topics: Iterable[Topic], location: str) -> None:
    """Raise BackupError if the topics are of another cluster, where they would all seem deleted. Raises ClientError."""
    cluster = Identity((await source.retry(source.metadata)).cluster_id or None, None)
    for topic in topics:
        if conflict := topic.identity.conflict(cluster, source.address):
            raise BackupError(f"the backup in {location} cannot go on: {conflict}; begin a backup in another place")


class PartitionSaver:
    """Saves the planned offsets of one partition from an offset on.

    Compaction may remove a planned record for a newer one behind the planned end. Its key would be missing altogether.
    So where compaction has left gaps, the plan is extended to the partition's present end.
    """

    def __init__(
        self,
        source: CopyClient,
        archive: RecordingArchive,
        plan: StoredPlan,
        attempt: int,
        topic: Topic,
        partition: int,
        advance: Callable[[int], None],
    ) -> None:
        self._source = source
        self._archive = archive
        self._plan = plan
        self._attempt = attempt
        self._saved: list[RecordObject] = []
        self._topic = topic
        self._partition = TopicPartition(topic.name, partition)
        self._advance = advance
        self._start, self._end = topic.partitions[partition]
        """The first offset that no object covers, and the end of the plan."""
        self._position = self._start
        self._waiting: list[bytearray] = []
        """The batches between the start and the position."""
        self._waiting_bytes = 0
        self._has_gaps = False
        self._oldest_read_ms: int | None = None
        """When the first of the saved records was read, at the earliest."""
        self._may_revive_keys = False
        """Whether a gap may be the tombstone of a record that was saved before."""

    async def save(self, saved: Sequence[RecordObject]) -> list[RecordObject]:
        """Continue after the objects of earlier attempts. Returns those that make up the partition.

        Raises BackupError, ClientError, CopyError, StoreError.
        """
        planned_ms = int(datetime.fromisoformat(self._plan.plan.made).timestamp() * 1000)
        is_stale = bool(saved) and saved[-1].offsets.stop < self._end and self._may_lack_tombstones(planned_ms)
        if saved and (not is_stale or await self._find_deletion()):
            self._saved, self._oldest_read_ms = list(saved), planned_ms
            self._advance(saved[-1].offsets.stop - self._start)
            self._start = self._position = saved[-1].offsets.stop
        while self._start < self._end:
            await self._source.retry(self._continue)
        index = self._partition.partition
        if index in self._topic.outrun and not await has_deleted_keys(
            self._source, self._topic, index, self._records()
        ):
            self._topic.outrun.remove(index)
            await self._put_plan()
        return self._saved

    async def _continue(self) -> None:
        """It returns early if a broker fails after some progress, so that the timeout begins again."""
        before = self._position
        try:
            await self._read()
            await self._store(BATCHES)
        except ClientError as error:
            reason = await self._find_deletion() or (error.reason if isinstance(error, AnotherLogError) else None)
            if reason:
                await self._give_up(reason)
            elif self._position == before or not error.is_retriable:
                raise

    async def _find_deletion(self) -> str | None:
        """How the source has lost the planned topic, if it has."""
        source, topic = self._source, self._topic
        now = (await read_identities(source, [topic.name])).get(topic.name)
        await check_cluster(source, [topic], self._archive.location)
        return topic.identity.conflict(now, source.address)

    async def _give_up(self, reason: str) -> None:
        """No attempt can read the rest any more, so it counts like offsets that retention has deleted."""
        log.warning("%s is not saved from offset %d on: %s", self._partition, self._position, reason)
        if self._has_gaps and self._topic.is_compacted and self._position >= self._end:
            # The records that have replaced the compacted ones began at the planned end or later.
            await self._extend_to(self._position + 1)
        self._has_gaps = False
        await self._store(BATCHES)
        self._advance(self._end - self._position)
        self._position = self._end
        await self._store(DELETED)

    def _records(self) -> Iterator[tuple[int, Record]]:
        """The saved records, each with its offset."""
        for stored in self._saved:
            for batch in prepare_batches(stored, load_batches(self._archive, stored), NO_LIMIT):
                yield from ((record.offset, record) for record in batch.records())

    def _may_lack_tombstones(self, read_ms: int) -> bool:
        """Whether compaction has had the time to remove the tombstones of records that were read then."""
        age_ms = self._source.wall_ms() - read_ms
        return self._topic.is_compacted and age_ms > int(self._topic.effective.get("delete.retention.ms", _DAY_MS))

    async def _read(self) -> None:
        topic, end = self._topic, self._end
        options = ReadOptions({self._partition: end}, {topic.name: topic.identity}, keeps_offsets=True)
        async with reading(self._source, {self._partition: self._position}, options) as reader:
            while self._position < end:
                if not (chunks := await reader.next(_WAIT_S)):
                    await check_ends(self._source, {self._partition: self._position})
                for chunk in chunks:
                    if chunk.deleted:
                        await self._store(BATCHES)
                    self._note_gaps(chunk)
                    self._waiting += [batch.data for batch in chunk.batches]
                    self._waiting_bytes += sum(len(batch.data) for batch in chunk.batches)
                    self._advance(chunk.position - self._position)
                    self._position = chunk.position
                    if chunk.deleted or self._waiting_bytes >= _OBJECT_BYTES:
                        await self._store(DELETED if chunk.deleted else BATCHES)

    def _note_gaps(self, chunk: Chunk[Copied]) -> None:
        self._has_gaps |= chunk.has_gaps
        if self._oldest_read_ms is None:
            self._oldest_read_ms = self._source.wall_ms() if chunk.batches else None
        elif chunk.has_gaps:
            self._may_revive_keys |= self._may_lack_tombstones(self._oldest_read_ms)

    async def _store(self, suffix: str) -> None:
        """Write an object for the offsets up to the position. The reader goes on meanwhile."""
        if self._has_gaps and self._topic.is_compacted:
            # Before the object, because an attempt that continues after it does not see its gaps.
            await self._extend()
        if self._may_revive_keys and self._partition.partition not in self._topic.outrun:
            self._topic.outrun.append(self._partition.partition)
            await self._put_plan()
        self._has_gaps = False
        if self._start < self._position:
            stored = RecordObject(*self._partition, range(self._start, self._position), suffix, self._attempt)
            await self._source.machine.run_aside(partial(self._put, stored.name, b"".join(self._waiting)))
            self._saved.append(stored)
        self._start, self._waiting, self._waiting_bytes = self._position, [], 0

    async def _extend(self) -> None:
        ends = await list_offsets(self._source, [self._partition], LATEST, read_committed=True)
        end = ends.complete("cannot read the offsets of {}")[self._partition]
        if end > self._end and (reason := await self._find_deletion()):
            raise AnotherLogError(self._partition, reason)
        await self._extend_to(end)

    async def _extend_to(self, end: int) -> None:
        if end > self._end:
            self._topic.extend(self._partition.partition, end)
            await self._put_plan()
            self._end = end

    async def _put_plan(self) -> None:
        machine = self._source.machine
        await machine.run_aside(partial(self._plan.write_change, self._archive, machine.nonce(), self._topic))

    def _put(self, name: str, batches: bytes) -> None:
        # Also without batches, so that a file which has lost its content is not taken for offsets without records.
        has_frame = name.endswith(BATCHES)
        self._archive.put(name, bytes(cramjam.zstd.compress(batches, _ZSTD_LEVEL)) if has_frame else b"")


def load_batches(archive: Archive, stored: RecordObject) -> bytes:
    """The record batches of an object. Raises BackupError, StoreError."""
    if stored.suffix not in (BATCHES, PLAIN_BATCHES, DELETED):
        raise BackupError(f"{stored.name} does not belong to a backup: remove it")
    data = archive.get(stored.name)
    try:
        return bytes(cramjam.zstd.decompress(data)) if data and stored.suffix == BATCHES else data
    except cramjam.DecompressionError as error:
        raise BackupError(f"{stored.name} is damaged: {error}") from None


def prepare_batches(stored: RecordObject, data: bytes, max_bytes: int, first: int = 0) -> list[Copied]:
    """The batches that a restore writes for an object, from an old offset on. Raises BackupError."""
    try:
        _check_offsets(data, stored.offsets)
        return select(data, first, (), max_bytes=max_bytes).batches
    except ProtocolError as error:
        raise BackupError(f"{stored.name} is damaged: {error}") from None


def _check_offsets(data: bytes, offsets: range) -> None:
    """Raise ProtocolError unless the data are whole batches within these offsets, in ascending order."""
    size, position = 0, offsets.start
    for _, header in whole_batches(data):
        if header.base_offset < position or header.last_offset >= offsets.stop:
            raise ProtocolError(f"the batch at offset {header.base_offset} does not belong there")
        size, position = size + header.size, header.last_offset + 1
    if size != len(data):
        raise ProtocolError("it ends within a batch")


@dataclass(slots=True)
class Contents:
    """What a backup has of one topic."""

    records: int = 0
    largest_batch: int = 0
    """In bytes, as a restore writes it."""
    oldest_ms: int | None = None
    """The smallest of the batches' newest timestamps."""
    has_keyless: bool = False
    """Whether a record has no key. Only known where the records were parsed."""
    missing: list[str] = field(default_factory=list)
    """A message for each range of offsets that could not be saved."""


def inspect_topic(
    archive: Archive,
    topic: Topic,
    objects: Mapping[TopicPartition, Sequence[RecordObject]],
    settings: Mapping[str, str],
    advance: Callable[[int], None],
    sightings: Sightings,
    *,
    parses: bool,
) -> Contents:
    """Read a topic as a restore into a topic with these settings does, and account for each planned offset.

    ``sightings`` gets the batches. ``parses``: also walk the records in each batch, as the broker will.
    Raises BackupError, StoreError.
    """
    contents = Contents()
    for partition, (position, end) in enumerate(topic.partitions):
        for stored in objects.get(TopicPartition(topic.name, partition), ()):
            if stored.offsets.start != position:
                raise BackupError(f"the backup is damaged: after offset {position} it continues with {stored.name}")
            position = stored.offsets.stop
            if stored.suffix == DELETED:
                span = f"{stored.offsets.start} to {position - 1}"
                contents.missing.append(f"{topic.name}-{partition}: offsets {span} were deleted before they were saved")
            for batch in prepare_batches(stored, load_batches(archive, stored), batch_limit(settings)):
                _inspect_batch(contents, stored, batch, sightings, parses=parses)
            advance(len(stored.offsets))
        if position != end:
            raise BackupError(f"the backup is damaged: {topic.name}-{partition} ends at offset {position}, not {end}")
    contents.missing += [describe_open(TopicPartition(topic.name, row[0]), range(*row[1:])) for row in topic.hidden]
    contents.missing += [
        f"{topic.name}-{partition}: tombstones may have expired before they were saved, so a restore brings back keys"
        " that the source has deleted: raise delete.retention.ms, and make a new backup"
        for partition in topic.outrun
    ]
    return contents


def _inspect_batch(
    contents: Contents, stored: RecordObject, batch: Copied, sightings: Sightings, *, parses: bool
) -> None:
    header = BatchHeader.at(batch.data)
    contents.records += batch.record_count
    contents.largest_batch = max(contents.largest_batch, header.size)
    # Sarama writes -1 as the largest timestamp, and earlier versions stored that.
    newest_ms = header.max_timestamp if header.max_timestamp >= 0 else header.base_timestamp
    if newest_ms >= 0 and (contents.oldest_ms is None or newest_ms < contents.oldest_ms):
        contents.oldest_ms = newest_ms
    try:
        if parses:
            records = scan_records(decompress(header.codec, bytes(batch.data[HEADER_BYTES:])), header.record_count)
            contents.has_keyless |= sum(record.key is None for record in records) > 0
        sightings.add_batch(stored.topic, batch.data)
    except ProtocolError as error:
        raise BackupError(f"{stored.name} is damaged after offset {batch.sources[0][0]}: {error}") from None
