"""Where the replicas of partitions without a leader end.

An unclean election chooses the one with the newest records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.messages.data import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)

if TYPE_CHECKING:
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.protocol.schema import Message


DEBUGGER: Final = -2
"""The id of a replica that does not exist. Followers answer it, too."""
_LATEST: Final = -1
_TIMEOUT_S: Final = 5.0
"""A broker that takes longer counts as one without records."""


class LogEnd(NamedTuple):
    """The end of a log. A greater one has newer records."""

    epoch: int
    """Of the last record."""
    offset: int


LogEnds = Mapping[int, LogEnd]
"""By the ids of the brokers."""


async def find_log_ends(
    metadata: MetadataCache,
    ask: Callable[[int, Message], Awaitable[Message | None]],
    wanted: Collection[PartitionKey] | None,
) -> dict[PartitionKey, dict[int, LogEnd]]:
    """Ask the brokers that run. ``wanted`` limits the partitions."""
    by_broker: dict[int, dict[str, list[int]]] = {}
    for name, topic in metadata.topics.items():
        for index, state in topic.partitions.items():
            if state.leader < 0 and (wanted is None or (name, index) in wanted):
                for broker in filter(metadata.is_alive, state.replicas):
                    by_broker.setdefault(broker, {}).setdefault(name, []).append(index)
    ends: dict[PartitionKey, dict[int, LogEnd]] = {}

    async def ask_one(broker: int, topics: Mapping[str, Collection[int]]) -> None:
        request = ListOffsetsRequest(
            replica_id=DEBUGGER,
            topics=[
                ListOffsetsTopic(
                    name=name,
                    partitions=[ListOffsetsPartition(partition_index=index, timestamp=_LATEST) for index in indexes],
                )
                for name, indexes in topics.items()
            ],
        )
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                answer = await ask(broker, request)
        except TimeoutError:
            return
        if isinstance(answer, ListOffsetsResponse):
            for topic in answer.topics:
                for each in topic.partitions:
                    if not each.error_code:
                        end = LogEnd(each.leader_epoch, each.offset)
                        ends.setdefault((topic.name, each.partition_index), {})[broker] = end

    await asyncio.gather(*[ask_one(broker, topics) for broker, topics in by_broker.items()])
    return ends
