"""Write one message."""

from __future__ import annotations

import random
import time
from typing import TYPE_CHECKING, Final

from corral.console.errors import ConsoleError, UnavailableError
from corral.kafka.client.errors import BrokerError, DisconnectedError
from corral.kafka.protocol.messages.data import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from corral.kafka.records.batch import Record, build_batch
from corral.kafka.records.partitioner import partition_for_key

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.console.messaging.brokers import Brokers

_TIMEOUT_MS: Final = 20_000
_ALL_IN_SYNC: Final = -1


async def produce(
    brokers: Brokers,
    name: str,
    partition: int | None,
    key: bytes | None,
    value: bytes | None,
    headers: Sequence[tuple[str, bytes | None]],
) -> tuple[int, int]:
    """Write a message, and return its partition and offset. Raises ClientError, ConsoleError.

    Without a partition the key decides.
    """
    topic = await brokers.topic(name)
    leaders = {each.partition: each.leader for each in topic.partitions}
    if partition is None:
        partition = random.choice(sorted(leaders)) if key is None else partition_for_key(key, len(leaders))
    if partition not in leaders:
        raise ConsoleError(f"{name} has no partition {partition}; it has {len(leaders)}")
    leader = leaders[partition]
    if leader is None:
        raise UnavailableError(f"partition {partition} of {name} has no leader now: nothing was written")
    record = Record(0, time.time_ns() // 1_000_000, key, value, tuple(headers))
    data = PartitionProduceData(index=partition, records=build_batch([record]))
    request = ProduceRequest(
        acks=_ALL_IN_SYNC,
        timeout_ms=_TIMEOUT_MS,
        topic_data=[TopicProduceData(name=name, partition_data=[data])],
    )
    try:
        answer = await (await brokers.broker(leader)).request(request, ProduceResponse)
    except DisconnectedError as error:
        raise UnavailableError(
            f"{error}. The message may have been written, or not: look before you send it again"
        ) from None
    (result,) = answer.responses[0].partition_responses
    if result.error_code:
        raise BrokerError(result.error_code, result.error_message).about(f"partition {partition} of {name}")
    return partition, result.base_offset
