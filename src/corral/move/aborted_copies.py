"""Finds the copies that an interrupted run has left in aborted transactions.

The next run copies these records again. A consumer with ``read_uncommitted`` gets both copies.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING

from corral.kafka.admin.offsets import offset_ranges
from corral.kafka.client.errors import ClientError
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import read_chunks
from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.reading import read_state
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import NO_PRODUCER
from corral.kafka.records.fetched import AbortedTransactions, whole_batches
from corral.move.state import NEEDS_READ_COMMITTED, PRODUCER, WORKER, copiers_of, is_copying
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from corral.kafka.client.reading.fetch import Fetched
    from corral.kafka.copying.client import CopyClient
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.checkpoints.ranges import OffsetMap


async def describe_aborted_copies(
    cluster: CopyClient, group: str, offsets: Mapping[TopicPartition, int], maps: Mapping[TopicPartition, OffsetMap]
) -> list[str]:
    """Warnings if there are aborted copies from these offsets on, or may be. ``maps`` has the committed copies."""
    aborted: list[TopicPartition] = []
    unknown = dict.fromkeys(sorted(offsets))
    running: list[str] = []

    async def search() -> None:
        entries, _ = await read_state(cluster)
        moves = {key[1] for key in entries if key[0] == WORKER}
        topics, now_ms = {partition.topic for partition in offsets}, cluster.wall_ms()
        running[:] = (
            move for move in moves if copiers_of(entries, move)[1] and is_copying(entries, move, topics, now_ms)
        )
        ends = (await offset_ranges(cluster, unknown)).complete()
        copiers = {int(key[1]) for key in entries if key[0] == PRODUCER} - {NO_PRODUCER}
        for partition in list(unknown):
            first, end = max(offsets[partition], ends[partition].first), ends[partition].end
            known = maps.get(partition)
            others = [(0, end)] if known is None else [(0, known.target_start), *known.gaps, (known.target_end, end)]
            for start, stop in others if copiers else ():
                if await _has_aborted(cluster, partition, range(max(start, first), stop), copiers):
                    aborted.append(partition)
                    break
            del unknown[partition]

    reason = "a transaction is open there, or the search takes too long"
    try:
        # The group's consumers stand still meanwhile. A running copier ends its transaction within this time.
        async with asyncio.timeout(timeouts.query_s()):
            await cluster.retry(search)
    except (TimeoutError, ClientError, CopyError, ProtocolError) as error:
        reason = str(error) or reason
    if running and not aborted and not unknown:
        risk = f"a run still copies to {cluster.address}, and leaves aborted copies if it is interrupted"
        return [f"{risk}: {NEEDS_READ_COMMITTED}"]
    return [
        f"{cluster.address} {verb} aborted copies ahead of {group} in {', '.join(map(str, partitions))} ({cause}):"
        f" {NEEDS_READ_COMMITTED}"
        for verb, partitions, cause in (("has", aborted, "a run was interrupted"), ("may have", [*unknown], reason))
        if partitions
    ]


async def _has_aborted(cluster: CopyClient, partition: TopicPartition, offsets: range, copiers: Container[int]) -> bool:
    """Looks at the batches that every other tool passes over. It waits for open transactions."""

    async def aborted_producers(fetched: Fetched) -> list[int]:
        transactions = AbortedTransactions(fetched.aborted)
        return [
            header.producer_id
            for start, header in whole_batches(fetched.data)
            if transactions.hides(fetched.data[start : start + header.size], header)
            and header.record_count
            and not header.is_control
        ]

    options = ReadOptions(until={partition: offsets.stop})
    async with aclosing(
        read_chunks(cluster, partition, offsets.start, aborted_producers, options, settled=True)
    ) as chunks:
        async for chunk in chunks:
            if any(producer in copiers for producer in chunk.batches):
                return True
    return False
