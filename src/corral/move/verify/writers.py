"""Tells ``verify`` which records of the target are from other writers, because no consumer sees a record's producer.

It is asked only about a record that looks newer than the copy after it. That can also be an older version of the key
from the source, which compaction has removed there: timestamps need not ascend.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING, TypeAlias

from corral.kafka.copying.client import run_with
from corral.kafka.copying.inventory import read_cluster
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.state import sources_of
from corral.move.verify.scope import read_checkpoints, try_state

if TYPE_CHECKING:
    from corral.kafka.copying.client import CopyClient

_Ranges: TypeAlias = dict[TopicPartition, list[tuple[int, int, int]]]
"""Sorted: the first offset on one side, the number of records, and the first offset on the other side."""


class Writers:
    """Reads the checkpoints of both directions at the first question. Raises ClientError, CopyError, KafkaException."""

    def __init__(self, source: CopyClient, target: CopyClient, wait_s: float) -> None:
        self._source = source
        self._target = target
        self._wait_s = wait_s
        self._ranges: tuple[_Ranges, _Ranges] | None = None

    def is_unseen(self, partition: TopicPartition, offset: int, original: int) -> bool:
        """Whether a record of the target is another writer's, and the source lacked it when it got ``original``.

        False for a partition that no move has copied.
        """
        if self._ranges is None:
            self._ranges = run_with(self._read_both(), self._source, self._target)
        forth, back = self._ranges
        if partition not in forth or _translate(forth[partition], offset) is not None:
            return False
        copy = _translate(back.get(partition, []), offset)
        return copy is None or copy > original

    async def _read_both(self) -> tuple[_Ranges, _Ranges]:
        source, target = self._source, self._target
        return await self._read(source, target, by_copy=True), await self._read(target, source, by_copy=False)

    async def _read(self, source: CopyClient, target: CopyClient, *, by_copy: bool) -> _Ranges:
        state, _ = await try_state(target)
        source_id = (await read_cluster(source)).cluster_id
        found: _Ranges = defaultdict(list)
        sources: dict[str, set[str | None]] = {}
        for key, value in await read_checkpoints(target, self._wait_s) if state else ():
            move, topic, index, _ = json.loads(key or b"")
            if move not in sources:
                sources[move] = sources_of(state, move)
            if value and source_id in sources[move]:
                found[TopicPartition(topic, index)] += (
                    (copy, length, original) if by_copy else (original, length, copy)
                    for ranges in json.loads(value)[1:]
                    for original, copy, length in ranges
                )
        return {partition: sorted(ranges) for partition, ranges in found.items()}


def _translate(ranges: list[tuple[int, int, int]], offset: int) -> int | None:
    index = bisect_right(ranges, offset, key=lambda each: each[0]) - 1
    if index < 0:
        return None
    start, length, other = ranges[index]
    return other + offset - start if offset < start + length else None
