"""Finds where the own records begin in a topic that the first release has copied with its offsets.

Its checkpoints cover the last markers and aborted records of the original, but its copy ends before them. So own
records got those offsets, and only the original tells them from copies. The source and the target are those of the move
back: the target has the originals.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import EARLIEST, LATEST
from corral.move.copy.fetching import walk
from corral.move.copy.reading import find_uncopied, is_hidden

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.protocol.partitions import TopicPartition
    from corral.move.client import MoveClient
    from corral.move.copy.loop_prevention import LoopPrevention

log = logging.getLogger("corral.move")


async def find_own_start(
    source: MoveClient,
    target: MoveClient,
    loop_prevention: LoopPrevention,
    partition: TopicPartition,
    spans: Sequence[range],
) -> int:
    """The offset from which the target lacks the source's records. Raises ClientError, MoveError.

    ``spans`` has the offsets that are the same on both sides according to the checkpoints.
    """
    if not await _has(source, partition) or not await _has(target, partition):
        return 0
    first, last = await source.offset(partition, EARLIEST), await source.offset(partition, LATEST)
    # Left out are spans without records, and ordinary copies whose offsets match by chance.
    spans = [
        span
        for span in spans
        if span.start < first
        or (span.start < last and await find_uncopied(source.properties, loop_prevention, partition, span) is not None)
    ]
    end = max((span.stop for span in spans), default=0)
    if not spans or await target.offset(partition, LATEST) < end:
        # There are no copies, or the log with their originals was deleted.
        return 0
    oldest = await target.offset(partition, EARLIEST)
    start = await _pass_hidden(target, partition, range(max(first, oldest, spans[0].start), min(end, last)))
    if start <= first:
        return start
    if start <= spans[0].start:
        return 0
    original = await _read(target, partition, start - 1) if start > oldest else None
    if original is None:
        log.warning(
            "%s: %s has deleted the originals, so all records before offset %d count as copies. If an earlier release"
            " has promoted the topic and it had transactions, the last of them may be new records that are passed over",
            *(partition, target.address, start),
        )
    elif await _read(source, partition, start - 1) not in (None, original):
        # One of the topics was created again.
        return 0
    return start


async def _has(client: MoveClient, partition: TopicPartition) -> bool:
    (topic,) = (await client.metadata([partition.topic])).topics
    if topic.error_code not in (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
        raise BrokerError(topic.error_code).about(f"cannot describe {partition.topic} at {client.address}")
    return partition.partition < len(topic.partitions)


async def _pass_hidden(client: MoveClient, partition: TopicPartition, offsets: range) -> int:
    """Where the markers and aborted records begin that these offsets end with. The steps grow, as they may be many."""
    start, step = offsets.stop, 1
    while step and start > offsets.start:
        lower = max(offsets.start, start - step)
        if await is_hidden(client.properties, partition, range(lower, start)):
            start, step = lower, step * 2
        else:
            step //= 2
    return start


async def _read(client: MoveClient, partition: TopicPartition, offset: int) -> tuple[object, object] | None:
    """Key and value of the committed record at an offset."""
    found = [(record.key, record.value) async for _, record in walk(client, *partition, offset, offset + 1)]
    return found[0] if found else None
