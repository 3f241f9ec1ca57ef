"""Reads a partition as an application does, with librdkafka's consumer.

``verify`` reads with this, so it must not use the copier's reading code or its checkpoints.
"""

from __future__ import annotations

import asyncio
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from corral.kafka.admin.offsets import list_offsets, offset_ranges
from corral.kafka.client.client import TIMEOUT_S
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import make_consumer
from corral.kafka.copying.client import run_with
from corral.kafka.copying.errors import PartitionError
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.registry.copying.sightings import Depth

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from confluent_kafka import Consumer, Message

    from corral.kafka.copying.client import CopyClient
    from corral.registry.copying.sightings import Sightings


_POLL_S: Final = 0.02
_POLL_RECORDS: Final = 2000
_SAMPLED_EVERY: Final = 101
"""Offsets. A prime, so that records which take turns with markers or with each other are all met."""
_MAX_TIMESTAMP: Final = -3
"""In ListOffsets: the record with the largest timestamp (KIP-734)."""
STALL_S: Final = 120.0
"""A partition that gives nothing for this long although it has more offsets cannot be compared."""
COMPACTED_STALL_S: Final = 5.0
"""The last offsets of a compacted partition may have no records. That is tested after this long without a quota."""
_HEADERS: Final = methodcaller("headers")
"""The library's method can return with an exception set. A direct call in a hot loop would raise that later."""
_SETTINGS: Final = {
    "group.id": "corral-move-verify",
    "enable.auto.offset.store": False,
    # Records that retention deletes during the comparison are then absent on that side.
    "auto.offset.reset": "earliest",
    "enable.partition.eof": True,
    "fetch.wait.max.ms": 20,
    "fetch.queue.backoff.ms": 10,
    "queued.max.messages.kbytes": 16_384,
}


class Consumed(NamedTuple):
    """What the comparison needs of a record."""

    offset: int
    timestamp: int
    key: bytes | None
    is_tombstone: bool
    digest: int
    """Of timestamp, key, value and headers. Only comparable within this process."""
    value_digest: int | None = None


class PlainConsumer:
    """Use it with ``with``. Methods raise PartitionError, ClientError, KafkaException."""

    def __init__(
        self, cluster: CopyClient, wait_s: float, isolation: str = "read_committed", sightings: Sightings | None = None
    ) -> None:
        """``wait_s`` is how long to wait for open transactions. ``sightings`` gets the compared records."""
        self._sightings = sightings
        self._sighted_every = _SAMPLED_EVERY if sightings is not None and sightings.depth is not Depth.ALL else 1
        self._sighted_partition: TopicPartition | None = None
        self._cluster = cluster
        self._wait_s = wait_s
        self._isolation = isolation
        self._throttled_until_s = 0.0
        self._consumer: Consumer | None = None
        self._offsets: dict[TopicPartition, tuple[range, range] | ClientError] = {}
        self._prefetched: dict[tuple[TopicPartition, range], list[Consumed]] = {}
        self.with_unread_headers: set[TopicPartition] = set()
        """The partitions with a record whose headers the library could not return."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def _close(self) -> None:
        if self._consumer is not None:
            self._consumer.close()
        self._consumer = None

    def _assign(self, offsets: Mapping[TopicPartition, range]) -> Consumer:
        import confluent_kafka

        if self._consumer is None:
            own = {"isolation.level": self._isolation, "throttle_cb": self._on_throttle}
            self._consumer = make_consumer(self._cluster.properties, required=_SETTINGS | own)
        self._consumer.assign([confluent_kafka.TopicPartition(*each, span.start) for each, span in offsets.items()])
        return self._consumer

    def _on_throttle(self, event: Any) -> None:
        self._throttled_until_s = max(self._throttled_until_s, self._cluster.now_s() + event.throttle_time)

    async def list_offsets(self, partitions: Collection[TopicPartition]) -> None:
        """Ask for the :meth:`offsets` of many partitions at once, and wait for their open transactions."""
        waiting, errors = (await offset_ranges(self._cluster, partitions)).split()
        self._offsets.update(errors)
        backoff = self._cluster.backoff(self._wait_s)
        while waiting:
            stable, errors = (await list_offsets(self._cluster, waiting, LATEST, read_committed=True)).split()
            self._offsets.update(errors)
            for partition, offset in stable.items():
                first, end = waiting[partition]
                self._offsets[partition] = range(first, min(offset, end)), range(offset, end)
            waiting = {each: waiting[each] for each, offset in stable.items() if offset < waiting[each].end}
            if waiting and backoff.expired:
                # The wait is for all partitions together.
                self._wait_s = 0
                return
            await asyncio.sleep(backoff.next() if waiting else 0)

    def offsets(self, partition: TopicPartition) -> tuple[range, range]:
        """The offsets that can be read, and those that an open transaction still hid after the wait."""
        offsets = self._offsets[partition]
        if isinstance(offsets, ClientError) or min(offsets[0].start, offsets[0].stop) < 0:
            raise PartitionError(partition, f"{self._cluster.address} does not tell the offsets: {offsets}")
        return offsets

    def prefetch(self, offsets: Mapping[TopicPartition, range]) -> None:
        """Read small partitions together, for :meth:`records`: the library needs a while for each assignment.

        A partition that fails or falls silent is left out, and is then read alone with all checks.
        """
        from confluent_kafka import KafkaError

        self._prefetched = {}
        unfinished: dict[TopicPartition, list[Consumed]] = {each: [] for each, span in offsets.items() if span}
        if len(unfinished) < 2:
            return
        # The library never forgets a topic, and searches them one by one.
        self._close()
        consumer, moved_s = self._assign({each: offsets[each] for each in unfinished}), self._cluster.now_s()
        # Reading each alone takes about a second, so a broker that hesitates must not cause that for hundreds.
        while unfinished and self._cluster.now_s() < moved_s + min(COMPACTED_STALL_S + len(unfinished), STALL_S):
            for message in consumer.consume(_POLL_RECORDS, _POLL_S):
                partition = TopicPartition(message.topic() or "", message.partition() or 0)
                if (records := unfinished.get(partition)) is None:
                    continue
                error, position, moved_s = message.error(), message.offset() or 0, self._cluster.now_s()
                if error is not None and error.code() != KafkaError._PARTITION_EOF:
                    del unfinished[partition]
                    continue
                if error is None and position in offsets[partition] and (not records or records[-1].offset < position):
                    records.append(self._digest(partition, message))
                    position += 1
                if position >= offsets[partition].stop:
                    self._prefetched[partition, offsets[partition]] = unfinished.pop(partition)
        self._close()

    def _watermarks(self, consumer: Consumer, partition: TopicPartition) -> tuple[int, int]:
        import confluent_kafka

        watermarks: Any = consumer.get_watermark_offsets(confluent_kafka.TopicPartition(*partition), TIMEOUT_S)
        if watermarks is None or min(watermarks) < 0:
            raise PartitionError(partition, f"{self._cluster.address} does not tell the offsets")
        return watermarks[0], watermarks[1]

    def records(self, partition: TopicPartition, offsets: range, *, is_compacted: bool) -> Iterator[Consumed]:
        """As :meth:`messages`, with what the comparison needs."""
        if (partition, offsets) in self._prefetched:
            return iter(self._prefetched[partition, offsets])
        return map(partial(self._digest, partition), self.messages(partition, offsets, is_compacted=is_compacted))

    def later_records(self, partition: TopicPartition, first: int) -> Iterator[Consumed]:
        """The records of a compacted partition from an offset to its present end."""
        run_with(self.list_offsets([partition]), self._cluster)
        return self.records(partition, range(first, self.offsets(partition)[0].stop), is_compacted=True)

    def _digest(self, partition: TopicPartition, message: Message) -> Consumed:
        key, value, (kind, timestamp) = message.key(), message.value(), message.timestamp()
        # Messages of magic 0 have no timestamp, and their copies have -1.
        timestamp = timestamp if kind else -1
        pairs, offset = None, message.offset() or 0
        try:
            headers = None if (pairs := _HEADERS(message)) is None else repr(pairs)
        except (SystemError, UnicodeDecodeError) as error:
            # A name is not UTF-8. The error has that name, which is then compared.
            headers = repr(error.__cause__ or error)
            self.with_unread_headers.add(partition)
        digest = hash((timestamp, key is None, key, value is None, value, headers))
        if self._sightings and (not offset % self._sighted_every or partition is not self._sighted_partition):
            self._sighted_partition = partition
            self._sightings.add_record(partition.topic, key, value, pairs)
        # The class's own constructor takes twice as long.
        return tuple.__new__(Consumed, (offset, timestamp, key, value is None, digest, hash(value)))

    def messages(self, partition: TopicPartition, offsets: range, *, is_compacted: bool) -> Iterator[Message]:
        """The records at these offsets. It ends only when the consumer has reached the last offset."""
        from confluent_kafka import KafkaError

        position, stop = offsets.start, offsets.stop
        if position >= stop:
            return
        consumer = self._assign({partition: offsets})
        moved_s = self._cluster.now_s()
        suspected_s: float | None = None
        while position < stop:
            before = position
            for message in consumer.consume(_POLL_RECORDS, _POLL_S):
                error, offset = message.error(), message.offset() or 0
                if error is None and offset >= stop:
                    return
                if error is None and offset >= position:
                    position = offset + 1
                    yield message
                elif error is not None and error.code() == KafkaError._PARTITION_EOF:
                    # The event counts only for the offset that it names.
                    position = max(position, offset)
                elif error is not None and error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
                    raise PartitionError(partition, f"cannot read from {self._cluster.address}: {error.str()}")
            now_s = self._cluster.now_s()
            if position > before:
                moved_s, suspected_s = now_s, None
            elif is_compacted and now_s - max(suspected_s or moved_s, self._throttled_until_s) > COMPACTED_STALL_S:
                # A connection's responses keep their order, so this one comes after a Fetch that is slow or stuck.
                self._watermarks(consumer, partition)
                # Twice, because a broker that was away has only just had the chance to send something.
                if not self._has_record(partition, range(position, stop)) and suspected_s is not None:
                    return
                suspected_s = self._cluster.now_s()
            if position == before and now_s - moved_s > STALL_S:
                raise PartitionError(
                    partition, f"{self._cluster.address} does not send offsets {position} to {stop - 1}"
                )

    def _has_record(self, partition: TopicPartition, offsets: range) -> bool:
        """Whether the broker's time index finds the first or the newest record at these offsets."""

        def offset_of(timestamp: int) -> int:
            client = self._cluster.another()
            results = run_with(list_offsets(client, [partition], timestamp), client)
            return results.complete()[partition]

        if offset_of(0) in offsets:
            return True
        try:
            return offset_of(_MAX_TIMESTAMP) >= offsets.start
        except ClientError as error:
            if error.is_retriable:
                raise
            return False  # Brokers before 3.0 cannot search for it.
