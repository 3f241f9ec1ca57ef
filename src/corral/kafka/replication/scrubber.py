"""Checks the replicated logs once after each start, and repairs damaged batches from the other replicas.

A start reads only what may not have been synced. Older damage would stay unseen until the replica leads, and then stop
consumers and followers. Replicas have the same bytes, so the repair needs neither a truncation nor an election.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.log.append.validation import next_batch
from corral.kafka.log.errors import AppendError
from corral.kafka.log.recovery.scrubbing import Extent, replacement_size, skip_intact
from corral.kafka.protocol.messages.data import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from corral.system.backoff import Backoff
from corral.system.disk.filesystem import write_fully
from corral.system.errors import StorageError
from corral.system.turns import in_turns

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from corral.kafka.client.links import Links
    from corral.kafka.log.partition_log import PartitionLog
    from corral.kafka.log.segment import Segment
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.records.batch import BatchHeader
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.system.host import Machine

log = logging.getLogger(__name__)

T = TypeVar("T")

_FETCH_BYTES: Final = 8 << 20
"""A longer run of damaged batches is not repaired."""
_RETRY_FIRST_S: Final = 0.1
_RETRY_MAX_S: Final = 30.0
_CHECK_US: Final = 5


@dataclass(slots=True, eq=False)
class _Check:
    """A segment that the start has found."""

    key: PartitionKey
    log: PartitionLog
    segment: Segment
    rest: Extent | None = None
    truncations: int = 0

    def refresh(self) -> Extent | None:
        """What is left to check; None if that is nothing, or the segment is gone. After a truncation it is all."""
        segments = self.log.segments
        if self.log.is_released or self.segment not in segments:
            return None
        if self.rest is None or self.truncations != self.log.truncations:
            following = segments[segments.index(self.segment) + 1 :]
            end = following[0].base_offset if following else self.log.end_offset
            if end <= self.log.start_offset:
                return None
            epoch = self.log.leader_epochs.epoch_at(end - 1)
            self.rest = Extent(0, self.segment.base_offset, self.segment.size, end, epoch if epoch >= 0 else 2**31)
            self.truncations = self.log.truncations
        return self.rest if self.rest.size else None


class Scrubber:
    """See the module."""

    def __init__(self, replicas: Replicas, links: Links, machine: Machine, bytes_per_second: int) -> None:
        self.repairs = 0
        self.damaged: set[_Check] = set()
        """The segments for which no other replica has had the batches yet."""
        self._replicas = replicas
        self._links = links
        self._machine = machine
        self._bytes_per_second = bytes_per_second
        self._tasks: list[asyncio.Task[None]] = []

    def start(self, logs: Iterable[tuple[PartitionKey, PartitionLog]]) -> None:
        """Begin with the newest segment of each log, because consumers read these first."""
        of_logs = [
            [_Check(key, opened, segment) for segment in reversed(opened.segments) if segment.size]
            for key, opened in sorted(logs)
        ]
        checks = [check for same_age in zip_longest(*of_logs) for check in same_age if check is not None]
        if checks and self._bytes_per_second:
            self._tasks.append(asyncio.create_task(self._run(checks), name="scrubber"))

    def close(self) -> None:
        """Stop checking and repairing."""
        for task in self._tasks:
            task.cancel()

    async def _run(self, checks: list[_Check]) -> None:
        async for check in in_turns(checks, _CHECK_US):
            if not await self._scrub(check):
                self._tasks.append(asyncio.create_task(self._retry(check), name="repair"))

    async def _retry(self, check: _Check) -> None:
        backoff = Backoff(_RETRY_FIRST_S, _RETRY_MAX_S)
        while not await self._scrub(check):
            await asyncio.sleep(backoff.next())

    async def _scrub(self, check: _Check) -> bool:
        """False if damage is left that cannot be repaired now."""
        try:
            while (extent := check.refresh()) is not None:
                if not await self._step(check, extent):
                    return False
        except (StorageError, OSError) as error:
            log.warning("cannot check or repair %r: %s", check.segment, error)
            return False
        self.damaged.discard(check)
        return True

    async def _step(self, check: _Check, extent: Extent) -> bool:
        file = check.segment.file()
        rest = await self._in_thread(lambda: skip_intact(file, extent))
        if check.refresh() is not extent:
            return True
        if rest != extent:
            check.rest = rest
            await asyncio.sleep((extent.size - rest.size) / self._bytes_per_second)
            return True
        if check not in self.damaged:
            self.damaged.add(check)
            log.error(
                "%s: the record batch at position %d, offset %d, is damaged. It is copied from another replica as soon "
                "as one has it",
                *(file.path, extent.position, extent.offset),
            )
        partition = self._replicas.find(*check.key)
        if partition is None:
            return False
        for broker in partition.replicas:
            if broker != self._replicas.broker_id and await self._repair(check, extent, partition, broker):
                return True
        return False

    async def _repair(self, check: _Check, extent: Extent, partition: Partition, broker: int) -> bool:
        data = await self._fetch(partition, broker, extent.offset)
        if not data or check.refresh() is not extent:
            return False
        file, epochs = check.segment.file(), check.log.leader_epochs
        batches = await self._in_thread(lambda: _intact_batches(data, extent.offset))
        size = await self._in_thread(lambda: replacement_size(file, extent, batches))
        if not size or check.refresh() is not extent:
            return False
        replacement = data[:size]
        last = _intact_batches(replacement, extent.offset)[-1]
        if last.leader_epoch != epochs.epoch_at(last.last_offset):
            # The logs have diverged there, and one of them will be truncated.
            return False
        # On the event loop, so that no truncation comes in between. The check has just read these pages.
        write_fully(check.log.filesystem, file.descriptor, replacement, extent.position)
        check.rest = extent._replace(position=extent.position + size, offset=last.last_offset + 1)
        await self._in_thread(lambda: check.log.filesystem.sync_data(file.descriptor))
        log.warning("%s: repaired offsets %d to %d from broker %d", file.path, extent.offset, last.last_offset, broker)
        self.repairs += 1
        self.damaged.discard(check)
        return True

    async def _fetch(self, partition: Partition, broker: int, offset: int) -> memoryview:
        """Read as a consumer does, because followers serve only those."""
        wanted = FetchPartition(partition=partition.index, fetch_offset=offset, partition_max_bytes=_FETCH_BYTES)
        topic = FetchTopic(topic=partition.topic, topic_id=partition.topic_id, partitions=[wanted])
        response = await self._links.ask(broker, FetchRequest(topics=[topic]))
        topics = response.responses if isinstance(response, FetchResponse) else []
        return memoryview(b"".join(result.records or b"" for each in topics for result in each.partitions))

    async def _in_thread(self, job: Callable[[], T]) -> T:
        results: list[T] = []
        await self._machine.run_aside(lambda: results.append(job()))
        return results[0]


def _intact_batches(data: memoryview, offset: int) -> list[BatchHeader]:
    """The other replica may be damaged, too."""
    batches = []
    position = 0
    with suppress(AppendError):
        while (header := next_batch(data, position, -1, offset)) is not None:
            batches.append(header)
            position, offset = position + header.size, header.last_offset + 1
    return batches
