"""Writes the records of a backup to one partition, each exactly once, at offsets from 0 on."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from functools import partial
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.single_records import fetch_records
from corral.kafka.client.errors import BrokerError, UnavailableError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse
from corral.kafka.protocol.partitions import EARLIEST, LATEST, TopicPartition
from corral.kafka.records.batch import read_records
from corral.move.client import MoveClient
from corral.move.copy.batches import stamp
from corral.move.copy.fetching import walk
from corral.move.copy.writing import REFUSED
from corral.ops.backup.archive import BackupError
from corral.ops.backup.records import load_batches, prepare_batches

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from corral.kafka.client.properties import ClientProperties
    from corral.move.copy.batches import Copied
    from corral.ops.backup.archive import Archive, RecordObject

_IN_FLIGHT: Final = 5
"""A broker recognises a repeated batch among the last five of its producer (KIP-98)."""
_SEQUENCE_END: Final = 1 << 31


class Appender:
    """An idempotent producer without transactions, because their markers would take up offsets.

    So the partition's end offset tells how many records an interrupted restore has written.
    """

    def __init__(self, target: ClientProperties, partition: TopicPartition, max_bytes: int) -> None:
        self._client = MoveClient(target)
        self._partition = partition
        self._name = f"{partition} at {target.bootstrap_servers}"
        self._max_bytes = max_bytes
        self._producer: InitProducerIdResponse | None = None
        self._sequence = 0
        self._end = 0
        """The offset that the next record must get."""

    async def restore(
        self, archive: Archive, objects: Sequence[RecordObject], wanted: Collection[int], advance: Callable[[int], None]
    ) -> dict[int, int]:
        """Write what the partition lacks. Returns the new offset for each old one in ``wanted``.

        Raises BackupError, ClientError, MoveError, StoreError.
        """
        translated: dict[int, int] = {}
        count = 0
        last: Copied | None = None
        async with self._client:
            self._end = present = await self._client.retry(lambda: self._client.offset(self._partition, LATEST))
            for stored in objects:
                data = await asyncio.to_thread(load_batches, archive, stored)
                batches = prepare_batches(stored, data, self._max_bytes)
                offsets = [offset for batch in batches for offset in batch.offsets()]
                for old in wanted:
                    if old < stored.offsets.stop:
                        translated.setdefault(old, count + bisect_left(offsets, old))
                done = min(max(present - count, 0), len(offsets))
                if done:
                    last = prepare_batches(stored, data, self._max_bytes, offsets[done - 1])[0]
                if done < len(offsets):
                    await self._check_last(last, present - 1)
                    last = None
                    await self._append(
                        prepare_batches(stored, data, self._max_bytes, offsets[done]) if done else batches
                    )
                count += len(offsets)
                advance(len(stored.offsets))
            await self._check_last(last, count - 1)
        return {old: translated.get(old, count) for old in wanted}

    async def _check_last(self, batch: Copied | None, offset: int) -> None:
        """Raise BackupError if the record at an offset is not the first of a batch, as an earlier restore wrote it."""
        if batch is None or offset < await self._client.offset(self._partition, EARLIEST):
            return
        expected = next(read_records(bytes(batch.data)))
        found = [record async for _, record in walk(self._client, *self._partition, offset, offset + 1)]
        if found:
            is_other = (found[0].key, found[0].value) != (expected.key, expected.value)
        else:
            # Compaction may have removed it. But what is there and hidden is a transaction's, and so not a restore's.
            is_other = any(each.offset == offset for each in await fetch_records(self._client, self._partition, offset))
            if not is_other and offset + 1 < self._end:
                raise BackupError(
                    f"{self._name} has more records than the backup, and compaction has removed the one that would show"
                    " whether a restore wrote them: leave the topic out with --topic, or delete it and restore again"
                )
        if is_other:
            raise BackupError(f"{self._name} has other records than the backup: delete the topic, and restore again")

    async def _append(self, batches: Sequence[Copied]) -> None:
        start = 0
        while start < len(batches):
            # A broker accepts any sequence from a new producer, so the first batch goes alone: none may overtake it.
            window = batches[start : start + (1 if self._producer is None else _IN_FLIGHT)]
            if self._producer is None:
                request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=-1)
                self._producer = await self._client.request_controller(request, InitProducerIdResponse)
            producer = self._producer
            for batch in window:
                stamp(batch.data, producer.producer_id, producer.producer_epoch, self._sequence, transactional=False)
                self._sequence = (self._sequence + batch.record_count) % _SEQUENCE_END
            await self._client.retry(partial(self._send, window))
            self._end += sum(batch.record_count for batch in window)
            start += len(window)

    async def _send(self, window: Sequence[Copied]) -> None:
        """Send batches at once. After a retriable error all are sent again, and the broker drops those that it has."""
        # With a connection, the requests go out in the order of the batches.
        await self._client.broker(await self._client.leader_id(self._partition))
        sending = [self._client.produce(self._partition, batch.data) for batch in window]
        offset = self._end
        for batch, result in zip(window, await asyncio.gather(*sending, return_exceptions=True), strict=True):
            if isinstance(result, BaseException):
                raise result
            if result.error_code not in (0, ErrorCode.DUPLICATE_SEQUENCE_NUMBER):
                error = BackupError if result.error_code in REFUSED else UnavailableError
                raise error(f"cannot write to {self._name}: {BrokerError(result.error_code, result.error_message)}")
            if not result.error_code and result.base_offset != offset:
                raise BackupError(
                    f"another client writes to {self._name}: stop it, delete the topic, and restore again"
                )
            offset += batch.record_count
