"""Reads one partition to its end with the Fetch driver, without a task in the background."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Final, TypeVar

from corral.kafka.client.errors import BrokerError, ClientError
from corral.kafka.client.reading.cursor import STALL_S
from corral.kafka.client.reading.events import OpenTransactionError
from corral.kafka.client.reading.fetch import Fetcher, ReadOptions
from corral.kafka.client.reading.probes import find_leaders
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.reading.fetch import Chunk, Fetched, Unpack
    from corral.kafka.records.batch import Record

T = TypeVar("T")

_ABSENT: Final = {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.TOPIC_AUTHORIZATION_FAILED}


async def committed_records(fetched: Fetched) -> list[Record]:
    """An ``unpack`` that decodes what a consumer with ``read_committed`` gets."""
    return [record for _, records in fetched.decode() for record in records]


async def all_records(fetched: Fetched) -> list[Record]:
    """An ``unpack`` that also decodes aborted records and transaction markers."""
    return [record for _, records in fetched.decode(only_committed=False) for record in records]


async def read_chunks(
    client: KafkaClient,
    partition: TopicPartition,
    first: int,
    unpack: Unpack[T],
    options: ReadOptions,
    *,
    settled: bool = False,
) -> AsyncGenerator[Chunk[T]]:
    """All that the partition has from an offset on when the reading begins. Raises ReadError and other ClientErrors.

    An open transaction ends the reading, unless ``settled`` asks to wait for it.
    """
    fetcher, now = Fetcher(client, unpack, options), asyncio.get_running_loop().time
    cursor, moved_s = fetcher.cursor(partition, first), now()
    while not cursor.is_finished:
        try:
            (leader,) = await find_leaders(client, [cursor], now())
            chunks = await fetcher.fetch(leader, [cursor])
        except ClientError as error:
            await fetcher.back_off([cursor], error)
            continue
        for chunk in chunks:
            # A busy partition has a new end in each response.
            cursor.until = cursor.limit(chunk.end)
            yield chunk
            if chunk.is_at_end and not settled:
                return
            moved_s = now()
        if not chunks and cursor.is_at_end and now() - moved_s > (options.stall_s or STALL_S):
            raise OpenTransactionError(
                partition, f"a transaction at {cursor.address} stays open since offset {cursor.end}"
            )


async def walk(
    client: KafkaClient, topic: str, index: int, first: int = 0, stop: int | None = None, *, settled: bool = False
) -> AsyncGenerator[tuple[int, Record]]:
    """The committed records between two offsets, each with its offset. Without ``stop`` it goes to the end.

    A partition that does not exist for this user has no records. Deleted offsets raise a retriable BrokerError, so that
    the caller looks up the start again. Otherwise as :func:`read_chunks`.
    """
    partition = TopicPartition(topic, index)
    if not await client.retry(lambda: _exists(client, partition)):
        return
    options = ReadOptions(
        until=None if stop is None else {partition: stop},
        waits_for_store=False,
        # The first batch comes whole in any case.
        partition_bytes=1 if stop == first + 1 else None,
    )
    async with aclosing(read_chunks(client, partition, first, committed_records, options, settled=settled)) as chunks:
        async for chunk in chunks:
            if chunk.deleted:
                error = BrokerError(ErrorCode.OFFSET_OUT_OF_RANGE, is_retriable=True)
                raise error.about(f"cannot read {partition} from {client.properties.bootstrap_servers}")
            for record in chunk.batches:
                if stop is None or record.offset < stop:
                    yield record.offset, record


async def fetch_record(client: KafkaClient, partition: TopicPartition, offset: int) -> Record | None:
    """What the log has at an offset, committed or not; None if it is deleted. Raises as :func:`read_chunks`."""
    options = ReadOptions({partition: offset + 1}, only_committed=False, partition_bytes=1)
    chunks = [chunk async for chunk in read_chunks(client, partition, offset, all_records, options)]
    return next((record for chunk in chunks for record in chunk.batches if record.offset == offset), None)


async def _exists(client: KafkaClient, partition: TopicPartition) -> bool:
    (topic,) = (await client.metadata([partition.topic])).topics
    if topic.error_code or not topic.partitions:
        return topic.error_code not in _ABSENT
    return any(row.partition_index == partition.partition for row in topic.partitions)
