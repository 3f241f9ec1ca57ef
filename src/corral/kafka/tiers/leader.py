"""The leader's work on a remote log: it copies closed segments to the store, and applies retention (KIP-405)."""

from __future__ import annotations

import asyncio
import io
import logging
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from corral.kafka.log.files import OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX, file_name
from corral.kafka.log.producer_state import transaction_index
from corral.kafka.log.retention import newest_ms
from corral.kafka.tiers.contents import (
    DESCRIPTION,
    ENDINGS,
    OBSOLETE,
    TOPIC,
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
    from collections.abc import Sequence

    from corral.kafka.log.segment import Segment
    from corral.kafka.tiers.tier import Tier

log = logging.getLogger(__name__)

ABANDONED_MS: Final = 86_400_000
"""After this time, the unfinished copy of another broker is taken to be abandoned."""


class TierLeader:
    """Does nothing while this broker follows. All methods are for the thread of the event loop."""

    def __init__(self, tier: Tier) -> None:
        self.tier = tier
        self.partition = tier.partition
        self._context = tier.context
        self._led_epoch = -1
        """The leader epoch in which this broker has begun to copy."""
        self._described = b""
        """What the store knows of the topic."""
        self._is_working = False

    def leader_changed(self) -> None:
        """Another broker may have copied segments meanwhile."""
        self.tier.invalidate()
        self._led_epoch = -1
        self.partition.log.copied_end = 0

    async def work(self) -> None:
        """Copy what is due, and delete what has expired. Only one call at a time does something."""
        if self._is_working or self.tier.is_closed or not self.partition.is_leader:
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
            self.tier.warn(f"closed segments stay on this broker for now: {error}")
        finally:
            self._is_working = False

    async def _describe_topic(self) -> None:
        """Let the store know how to create the topic again. The leader of the first partition does so."""
        topic = self.partition.topic
        if self.partition.index or not self.tier.segments:
            return
        described = self._context.describe_topic(topic).encode()
        if described != self._described:
            name = f"{topic_folder(topic, self.partition.topic_id)}{TOPIC}"
            await self._context.copiers.run(partial(self._context.store.put, name, io.BytesIO(described)))
            self._described = described
            if self.tier.is_deleted:
                await self._context.copiers.run(partial(self._context.store.delete, [name]))

    def _leads(self, epoch: int) -> bool:
        return not self.tier.is_closed and self.partition.is_leader and self.partition.leader_epoch == epoch

    def _may_change(self, epoch: int) -> bool:
        return self._leads(epoch) and self._context.is_known(self.partition.topic, self.partition.index)

    async def _begin_to_lead(self, epoch: int) -> None:
        """Find out what is copied, and remove what was not copied completely."""
        context = self._context
        store, folder = context.store, self.tier.folder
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
                await self.tier.mark(f"{each.name}{OBSOLETE}")
            contents.segments[:] = [each for each in contents.segments if each not in wrong]
            contents.obsolete.extend(wrong)
        self.tier.use(contents)
        copied_end = max((each.end_offset for each in self.tier.segments if not each.is_lost), default=0)
        partition_log.copied_end = min(copied_end, partition_log.end_offset)
        self.partition.remote_log_changed()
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
        name = self.tier.folder + segment_name(*identity)
        truncations = partition_log.truncations
        context.copy_rate.add(files.end - files.start, limit, context.clock.monotonic_ms())
        size = await context.copiers.run(partial(copy_segment, context.store, name, files))
        context.copied_bytes += size
        context.copied_segments += 1
        if self.tier.is_deleted:
            await context.copiers.run(partial(context.store.delete_all, self.tier.folder))
        if not self._leads(epoch) or partition_log.truncations != truncations:
            self.tier.invalidate()
            return False
        self.tier.add(StoredSegment(*identity, size, context.clock.wall_ms()))
        partition_log.copied_end = end_offset
        return True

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

        excess = self.tier.size + partition_log.size - config.retention_bytes if config.retention_bytes >= 0 else -1
        expired = []
        for segment in self.tier.segments:
            # What is on this broker, too, is counted there.
            is_excess = excess >= segment.size and segment.end_offset <= partition_log.first_stored_offset
            if not (segment.end_offset <= self.tier.deleted_before or is_excess or is_old(segment)):
                break
            excess -= segment.size
            expired.append(segment)
        expired += [segment for segment in self.tier.obsolete if is_old(segment)]
        await self._delete(
            expired,
            f"retention.ms={config.retention_ms}, retention.bytes={config.retention_bytes}, and clients have deleted "
            f"the records before offset {self.tier.deleted_before}",
        )

    async def _delete(self, segments: Sequence[StoredSegment], reason: str) -> None:
        """Delete segments. The log begins later before the first object is gone."""
        if not segments:
            return
        self.tier.remove(segments)
        context, folder = self._context, self.tier.folder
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
