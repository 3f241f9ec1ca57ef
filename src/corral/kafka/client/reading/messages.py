"""librdkafka's messages: their partitions, and the header names that its Python client damages."""

from __future__ import annotations

import enum
import operator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import Message

from corral.kafka.client.reading.events import UnreadableError
from corral.kafka.client.reading.fetch import ReadOptions
from corral.kafka.client.reading.walking import all_records, read_chunks
from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from corral.kafka.client.client import KafkaClient

_LOST: Final[Any] = [("\0", None)]
"""Stands for headers that could not be decoded. The library itself never returns this name."""


class HeaderNames(enum.Enum):
    """What a tool needs. The library fails at a name that is not UTF-8, and silently ends a name at byte 0."""

    UNUSED = enum.auto()
    READABLE = enum.auto()
    """``headers()`` does not fail. Only records at which it would are fetched again."""
    EXACT = enum.auto()
    """Names keep their bytes. All records with headers are fetched again."""


def partition_of(message: Message) -> TopicPartition:
    """An error that concerns no partition gives one that does not exist."""
    index = message.partition()
    return TopicPartition(message.topic() or "", -1 if index is None else index)


def last_offsets(records: Sequence[Message], topics: Collection[str]) -> dict[TopicPartition, int]:
    """The offset of the last record of each partition. The loops are in C, because they run for each record."""
    keys: Any = map(Message.partition, records)
    if len(topics) != 1:
        keys = zip(map(Message.topic, records), keys, strict=True)
    return {partition_of(last): last.offset() or 0 for last in dict(zip(keys, records, strict=True)).values()}


async def repair_headers(client: KafkaClient, records: Sequence[Message], needed: HeaderNames) -> None:
    """Give messages the headers that the log has. Raises ClientError, and can then be repeated."""
    if needed is HeaderNames.UNUSED:
        return
    doubtful: dict[TopicPartition, dict[int, Message]] = {}
    for message in records:
        try:
            # The library returns a result although it has set an error. A direct call would not notice that.
            headers = operator.call(message.headers)
        except (UnicodeDecodeError, SystemError):
            message.set_headers(headers := _LOST)
        if headers and (needed is HeaderNames.EXACT or headers is _LOST):
            doubtful.setdefault(partition_of(message), {})[message.offset() or 0] = message
    for partition, messages in doubtful.items():
        options = ReadOptions({partition: max(messages) + 1}, only_committed=False)
        async with aclosing(read_chunks(client, partition, min(messages), all_records, options)) as chunks:
            async for chunk in chunks:
                for record in chunk.batches:
                    if record.offset in messages:
                        messages.pop(record.offset).set_headers(list(record.headers))
        for offset, message in messages.items():
            if message.headers() is _LOST:
                raise UnreadableError(partition, f"offset {offset} was deleted while it was read")
