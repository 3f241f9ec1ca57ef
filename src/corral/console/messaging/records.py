"""Records as they come from a broker, with what their batches say about them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.console.errors import ConsoleError, UnavailableError
from corral.kafka.client.errors import BrokerError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.data import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import HEADER_BYTES, LENGTH_END, MAGIC, BatchHeader, Record, read_records
from corral.kafka.records.compression import Codec
from corral.kafka.records.legacy import read_message_set

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.kafka.admin.cluster import TopicState
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.protocol.messages.data import AbortedTransaction, FetchPartitionData

_PARTITION_BYTES: Final = 1 << 20
_ANSWER_BYTES: Final = 8 << 20
_ABORT_MARKER: Final = b"\0\0"
_MAGIC_POSITION: Final = 16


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
    partitions = [
        FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=_PARTITION_BYTES)
        for partition, offset in offsets.items()
    ]
    request = FetchRequest(
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=_ANSWER_BYTES,
        isolation_level=int(only_committed),
        topics=[FetchTopic(topic=topic.name, partitions=partitions)],
    )
    answer = await connection.request_decoded(request, _decode_copy)
    if answer.error_code:
        raise BrokerError(answer.error_code).about(f"topic {topic.name}")
    found = {}
    for each in (each for part in answer.responses for each in part.partitions):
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


def _decode_copy(frame: memoryview, version: int, position: int) -> FetchResponse:
    """The next response overwrites the frame."""
    return FetchResponse.decode(bytes(frame), version, position)


def _unpack(answer: FetchPartitionData, wanted: int, *, only_committed: bool) -> Chunk:
    data = bytes(answer.records or b"")
    end = answer.last_stable_offset if only_committed and answer.last_stable_offset >= 0 else answer.high_watermark
    records: list[FoundRecord] = []
    next_offset = wanted
    aborted = sorted(answer.aborted_transactions or (), key=lambda each: each.first_offset)
    open_aborted: set[int] = set()
    position = 0
    try:
        while len(data) - position > _MAGIC_POSITION:
            if data[position + _MAGIC_POSITION] < MAGIC:
                size = LENGTH_END + int.from_bytes(data[position + 8 : position + LENGTH_END])
                if len(data) - position < size:
                    break
                for record in read_message_set(data[position : position + size]):
                    records.append(FoundRecord(answer.partition_index, record))
                    next_offset = record.offset + 1
                position += size
                continue
            if len(data) - position < HEADER_BYTES:
                break
            header = BatchHeader.at(data, position)
            if len(data) - position < header.size:
                break  # the last one is cut off
            batch = data[position : position + header.size]
            position += LENGTH_END + header.length
            next_offset = header.last_offset + 1
            found = _read_batch(batch, header, answer.partition_index)
            if only_committed and _is_hidden(header, found, aborted, open_aborted):
                continue
            records += found
    except ProtocolError as error:
        raise ConsoleError(f"partition {answer.partition_index} has a damaged batch of records: {error}") from None
    return Chunk([each for each in records if each.record.offset >= wanted], max(next_offset, wanted), end)


def _is_hidden(
    header: BatchHeader, records: list[FoundRecord], aborted: list[AbortedTransaction], open_aborted: set[int]
) -> bool:
    """Whether consumers of committed records do not see a batch.

    ``aborted`` are transactions that begin later, and ``open_aborted`` the producers of those that have begun.
    """
    while aborted and aborted[0].first_offset <= header.last_offset:
        open_aborted.add(aborted.pop(0).producer_id)
    if header.is_control:
        if any((each.record.key or b"")[2:4] == _ABORT_MARKER for each in records):
            open_aborted.discard(header.producer_id)
        return True
    return header.is_transactional and header.producer_id in open_aborted


def _read_batch(batch: bytes, header: BatchHeader, partition: int) -> list[FoundRecord]:
    codec = Codec(header.codec).name.lower() if header.codec <= max(Codec) else "unknown"
    return [
        FoundRecord(partition, record, codec, header.producer_id, header.is_transactional, header.is_control)
        for record in read_records(batch, header, errors="surrogateescape")
    ]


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
