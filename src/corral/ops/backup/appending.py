"""Writes the records of a backup to one partition, each exactly once, at offsets from 0 on."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from contextlib import aclosing
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.kafka.client.errors import BrokerError, UnavailableError
from corral.kafka.client.reading.walking import fetch_record, walk
from corral.kafka.copying.batches import stamp
from corral.kafka.copying.errors import REFUSED
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse
from corral.kafka.protocol.partitions import EARLIEST, LATEST, TopicPartition
from corral.kafka.records.batch import read_records
from corral.ops.backup.archive import BackupError
from corral.ops.backup.records import load_batches, prepare_batches

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from corral.kafka.copying.batches import Copied
    from corral.kafka.copying.client import CopyClient
    from corral.ops.backup.archive import Archive, RecordObject

_IN_FLIGHT: Final = 5
"""A broker recognises a repeated batch among the last five of its producer (KIP-98)."""
_SEQUENCE_END: Final = 1 << 31


class Appender:
    """An idempotent producer without transactions, because their markers would take up offsets.

    So the partition's end offset tells how many records an interrupted restore has written.
    """

    def __init__(
        self, target: CopyClient, partition: TopicPartition, max_bytes: int, remedy: str, *, is_compacted: bool
    ) -> None:
        """``remedy`` says what to do about a partition that cannot be continued."""
        self._remedy = remedy
        self._client = target.another()
        self._partition = partition
        self._name = f"{partition} at {target.address}"
        self._max_bytes = max_bytes
        self._is_compacted = is_compacted
        self._absent: set[bytes] = set()
        """The keys of records that the partition lacks, and that no later record of the backup has replaced yet."""
        self._producer: InitProducerIdResponse | None = None
        self._sequence = 0
        self._end = 0
        """The offset that the next record must get."""

    async def restore(
        self, archive: Archive, objects: Sequence[RecordObject], wanted: Collection[int], advance: Callable[[int], None]
    ) -> dict[int, int]:
        """Write what the partition lacks. Returns the new offset for each old one in ``wanted``.

        Raises BackupError, ClientError, CopyError, StoreError.
        """
        translated: dict[int, int] = {}
        count = 0
        async with self._client:
            self._end = present = await self._client.retry(lambda: self._client.offset(self._partition, LATEST))
            for stored in objects:
                data = await self._load(archive, stored)
                batches = prepare_batches(stored, data, self._max_bytes)
                offsets = [offset for batch in batches for offset in batch.offsets()]
                for old in wanted:
                    if old < stored.offsets.stop:
                        translated.setdefault(old, count + bisect_left(offsets, old))
                done = min(max(present - count, 0), len(offsets))
                if done:
                    await self._compare(batches, range(count, count + done))
                if done < len(offsets):
                    self._check_absent()
                    await self._append(
                        prepare_batches(stored, data, self._max_bytes, offsets[done]) if done else batches
                    )
                count += len(offsets)
                advance(len(stored.offsets))
            self._check_absent()
        return {old: translated.get(old, count) for old in wanted}

    async def _load(self, archive: Archive, stored: RecordObject) -> bytes:
        loaded: list[bytes] = []
        await self._client.machine.run_aside(lambda: loaded.append(load_batches(archive, stored)))
        return loaded[0]

    async def _compare(self, batches: Sequence[Copied], offsets: range) -> None:
        """Raise BackupError unless these offsets have the records of the batches, as an earlier restore wrote them."""
        # The caller names what the partition has deleted.
        first = max(offsets.start, await self._client.retry(lambda: self._client.offset(self._partition, EARLIEST)))
        records = (record for batch in batches for record in read_records(bytes(batch.data), errors="surrogateescape"))
        expected = islice(zip(offsets, records, strict=False), first - offsets.start, None)
        async with aclosing(walk(self._client, *self._partition, first, offsets.stop)) as walking:
            found = await anext(walking, None)
            for offset, record in expected:
                if record.key is not None:
                    self._absent.discard(record.key)
                if found is not None and found[0] == offset:
                    is_other = found[1]._replace(offset=record.offset) != record
                    found = await anext(walking, None)
                else:
                    is_other = not self._is_compacted or (offset + 1 == self._end and await self._is_hidden(offset))
                    # Compaction also removes tombstones, and records without a key.
                    if record.key is not None and record.value is not None:
                        self._absent.add(record.key)
                if is_other:
                    raise BackupError(
                        f"{self._name} has other records than the backup, first at offset {offset}: {self._remedy}"
                    )

    async def _is_hidden(self, offset: int) -> bool:
        """What is there although a consumer does not get it is a transaction's, and so not a restore's."""
        return await fetch_record(self._client, self._partition, offset) is not None

    def _check_absent(self) -> None:
        if self._absent:
            raise BackupError(
                f"{self._name} lacks records of the backup, and --resume cannot tell whether a restore wrote them"
                f" before compaction removed them: leave the topic out with --topic, or {self._remedy}"
            )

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
                raise BackupError(f"another client writes to {self._name}: stop it, {self._remedy}")
            offset += batch.record_count
