"""Reads records with what their batches say about them, and writes one."""

from __future__ import annotations

import asyncio
import random
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.console.errors import ConsoleError, UnavailableError
from corral.kafka.admin.single_records import aborted_of, fetch_batches, produce_record, stable_end
from corral.kafka.client.errors import BrokerError, DisconnectedError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import Record, read_records
from corral.kafka.records.compression import Codec
from corral.kafka.records.fetched import AbortedTransactions, whole_batches
from corral.kafka.records.legacy import upgrade
from corral.kafka.records.partitioner import partition_for_key

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.cluster import TopicState
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.messages.data import FetchPartitionData

_RESPONSE_BYTES: Final = 8 << 20


class FoundRecord(NamedTuple):
    """A record, and what is known about it."""

    partition: int
    record: Record
    codec: str = "none"
    """How its batch is compressed."""
    producer_id: int = -1
    is_transactional: bool = False
    is_marker: bool = False
    """Whether it says how a transaction ended. Only brokers write such records."""

    @property
    def size(self) -> int:
        """Bytes of key, value and headers."""
        record = self.record
        headers = sum(len(name) + len(value or b"") for name, value in record.headers)
        return len(record.key or b"") + len(record.value or b"") + headers


class Chunk(NamedTuple):
    """What one request has brought from one partition."""

    records: list[FoundRecord]
    next_offset: int
    end: int
    """Where the partition ended then."""


async def fetch(
    connection: BrokerConnection,
    topic: TopicState,
    offsets: Mapping[int, int],
    *,
    wait_ms: int = 0,
    only_committed: bool = False,
) -> dict[int, Chunk]:
    """Records from these offsets on, by partition. Raises ClientError, ConsoleError.

    With ``only_committed`` records of transactions that were aborted or have not ended are left out, and markers.
    """
    response = await fetch_batches(
        connection,
        {TopicPartition(topic.name, number): offset for number, offset in offsets.items()},
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=_RESPONSE_BYTES,
        isolation_level=int(only_committed),
    )
    if response.error_code:
        raise BrokerError(response.error_code).about(f"topic {topic.name}")
    found = {}
    for each in (each for part in response.responses for each in part.partitions):
        number = each.partition_index
        if each.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and each.log_start_offset > offsets[number]:
            # The oldest records were deleted meanwhile.
            found[number] = Chunk([], each.log_start_offset, each.high_watermark)
            continue
        if each.error_code:
            raise BrokerError(each.error_code).about(f"partition {number} of {topic.name}")
        # Unpacking a megabyte takes a while, and others want to be served meanwhile.
        found[number] = await asyncio.to_thread(_unpack, each, offsets[number], only_committed=only_committed)
    return found


def _unpack(fetched: FetchPartitionData, wanted: int, *, only_committed: bool) -> Chunk:
    records: list[FoundRecord] = []
    next_offset, partition = wanted, fetched.partition_index
    transactions = AbortedTransactions(aborted_of(fetched))
    try:
        data = upgrade(bytes(fetched.records or b""))
        for start, header in whole_batches(data):
            batch = data[start : start + header.size]
            next_offset = max(next_offset, header.last_offset + 1)
            if only_committed and transactions.hides(batch, header):
                continue
            codec = Codec(header.codec).name.lower() if header.codec <= max(Codec) else "unknown"
            records += [
                FoundRecord(partition, record, codec, header.producer_id, header.is_transactional, header.is_control)
                for record in read_records(batch, header, errors="surrogateescape")
                if record.offset >= wanted
            ]
    except ProtocolError as error:
        raise ConsoleError(f"partition {partition} has a damaged batch of records: {error}") from None
    return Chunk(records, next_offset, stable_end(fetched) if only_committed else fetched.high_watermark)


def leaders_of(topic: TopicState, partitions: Sequence[int] | None) -> dict[int, int]:
    """The leader of each partition that can be read. Raises ConsoleError if one is missing."""
    leaders = {each.partition: each.leader for each in topic.partitions}
    if partitions is not None:
        if missing := set(partitions) - leaders.keys():
            raise ConsoleError(f"{topic.name} has no partition {min(missing)}; it has {len(leaders)}")
        leaders = {each: leaders[each] for each in partitions}
    running = {partition: leader for partition, leader in leaders.items() if leader is not None}
    if not running and leaders:
        raise UnavailableError(f"no partition of {topic.name} has a leader now, so nothing can be read")
    return running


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
    if leaders[partition] is None:
        raise UnavailableError(f"partition {partition} of {name} has no leader now: nothing was written")
    record = Record(0, time.time_ns() // 1_000_000, key, value, tuple(headers))
    try:
        return partition, await produce_record(brokers, TopicPartition(name, partition), record)
    except DisconnectedError as error:
        raise UnavailableError(
            f"{error}. The message may have been written, or not: look before you send it again"
        ) from None
    except BrokerError as error:
        raise error.about(f"partition {partition} of {name}") from None
