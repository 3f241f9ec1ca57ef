"""Reads the records of ``corral topic consume``, and notices when the brokers are gone."""

from __future__ import annotations

import asyncio
import operator
import sys
import time
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.admin.offsets import list_offsets
from corral.kafka.admin.single_records import fetch_records
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import make_consumer
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.kafka.records.batch import Record
from corral.ops.errors import OpsError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from confluent_kafka import Consumer, Message

    from corral.kafka.client.client import KafkaClient
    from corral.ops.records.session import Session

WAIT_S: Final = 60.0
"""It is longer than the session timeout, after which a group takes the partitions of a member that has crashed."""
_FETCHED: Final = 1000
_POLL_S: Final = 0.1
_PROBE_S: Final = 5.0


class Reading:
    """Reads partitions of one topic, alone or in a group. Raises OpsError, ClientError and KafkaException."""

    def __init__(
        self, session: Session, partitions: list[TopicPartition], group: str | None, *, follow: bool, with_headers: bool
    ) -> None:
        self._session = session
        self._partitions = partitions
        self._topic = partitions[0].topic
        self._group = group
        self._follows = follow
        self._with_headers = with_headers
        required = {
            "group.id": group or "corral-topic-consume",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
        }
        # The end of a partition shows only when a fetch has waited in vain.
        defaults = {} if follow else {"fetch.wait.max.ms": 50}
        self._consumer = make_consumer(session.properties, defaults, required)
        self._finished: set[int] = set()
        self._uncommitted: dict[int, int] = {}
        self._exact_records: dict[tuple[int, int], Record] = {}
        self._heard_s = self._probed_s = time.monotonic()
        self._problem: str | None = None
        self.count = 0
        """The records that were shown."""

    def start(self, offsets: Mapping[TopicPartition, int] | None, position: str | None) -> None:
        """Begin at the offsets of a position, or at the beginning; a group only where it has committed nothing."""
        from confluent_kafka import OFFSET_BEGINNING
        from confluent_kafka import TopicPartition as Offset

        if offsets is None:
            offsets = dict.fromkeys(self._partitions, OFFSET_BEGINNING)
        if self._group is None:
            self._consumer.assign([Offset(*partition, offset) for partition, offset in offsets.items()])
            return

        def assigned(consumer: Consumer, partitions: list[Offset]) -> None:
            self._finished -= {partition.partition for partition in partitions}
            if position is None or not partitions:
                return
            new = [row.partition for row in consumer.committed(partitions, timeout=WAIT_S) if row.offset < 0]
            if len(new) < len(partitions):
                self._session.notify(
                    f"Warning: {self._group} goes on at its committed offsets, not at {position}; to move it:"
                    f" corral group seek {self._group} --topic {self._topic} --to {position}"
                )
            # librdkafka reads the committed offsets after this callback.
            self._commit({index: offsets.get(TopicPartition(self._topic, index), 0) for index in new})

        self._consumer.subscribe([self._topic], on_assign=assigned)

    def read(
        self,
        show: Callable[[int, Record], None],
        advance: Callable[[int], None],
        limit: int | None,
        wait_s: float | None,
    ) -> None:
        """Show records up to a limit, or to the end unless it follows. Gives up after ``wait_s`` without progress."""
        from confluent_kafka import KafkaError, KafkaException

        while limit is None or self.count < limit:
            before = self.count
            messages = self._consumer.consume(min(_FETCHED, limit - before) if limit else _FETCHED, _POLL_S)
            has_progress = False
            for message in messages:
                error, partition = message.error(), message.partition() or 0
                if error is None:
                    record = self._record_of(partition, message, wait_s)
                    show(partition, record)
                    self.count += 1
                    self._finished.discard(partition)
                    self._uncommitted[partition] = record.offset + 1
                elif error.code() == KafkaError._PARTITION_EOF:
                    self._finished.add(partition)
                elif error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED and self._group is None:
                    # The library wants a group even if it needs none, and the user may not have the right to it.
                    continue
                else:
                    raise KafkaException(error)
                has_progress = True
            if has_progress:
                advance(self.count - before)
                self.checkpoint()
                self._heard_s = self._probed_s = time.monotonic()
                self._report(None)
            assigned = {partition.partition for partition in self._consumer.assignment()}
            if not self._follows and assigned and self._finished >= assigned:
                return
            self._watch(assigned, wait_s)

    def _record_of(self, partition: int, message: Message, wait_s: float | None) -> Record:
        offset = message.offset() or 0
        headers: Any = ()
        if self._with_headers:
            if (exact := self._exact_records.get((partition, offset))) is not None:
                return exact
            try:
                # The library returns a result although it has set an error. A direct call would not notice that.
                headers = operator.call(message.headers) or ()
            except (UnicodeDecodeError, SystemError):
                headers = None
            # The library ends a name at byte 0, and nothing shows that. So records with headers are fetched again.
            if headers != () and (exact := self._fetch_exactly(partition, offset, wait_s)) is not None:
                return exact
            if headers is None:
                raise OpsError(f"offset {offset} of partition {partition} was deleted while it was read")
        return Record(offset, message.timestamp()[1], message.key(), message.value(), headers)

    def _fetch_exactly(self, partition: int, offset: int, wait_s: float | None) -> Record | None:
        """None if the record has been deleted since the library fetched it."""
        while True:
            try:
                records = self._session.call(fetch_records, TopicPartition(self._topic, partition), offset)
                break
            except ClientError as error:
                # The library has records in stock when a broker stops, and the reader waits as for any other record.
                if not error.is_retriable or (wait_s is not None and time.monotonic() >= self._heard_s + wait_s):
                    raise
                self._report(str(error))
        self._exact_records = {(partition, record.offset): record for record in records}
        return self._exact_records.get((partition, offset))

    def checkpoint(self) -> None:
        """Flush the output, and let a group commit what it has."""
        sys.stdout.flush()
        offsets, self._uncommitted = self._uncommitted, {}
        if self._group is not None:
            self._commit(offsets)

    def _commit(self, offsets: dict[int, int]) -> None:
        from confluent_kafka import TopicPartition as Offset

        if offsets:
            self._consumer.commit(offsets=[Offset(self._topic, *pair) for pair in offsets.items()], asynchronous=False)

    def _watch(self, assigned: set[int], wait_s: float | None) -> None:
        """librdkafka retries for ever, and an idle topic is as silent as a dead broker. So ask the leaders."""
        interval_s = min(_PROBE_S, wait_s or _PROBE_S)
        if time.monotonic() < self._probed_s + interval_s:
            return
        awaited = assigned if self._follows else assigned - self._finished
        problem = self._session.call(
            _probe, [TopicPartition(self._topic, index) for index in awaited] or self._partitions, interval_s
        )
        if problem is None and not assigned:
            problem = f"the group {self._group} has given this member no partition"
        self._probed_s = time.monotonic()
        if problem is None and self._follows:
            self._heard_s = self._probed_s
        elif wait_s is not None and self._probed_s >= self._heard_s + wait_s:
            raise OpsError(f"nothing was read for {wait_s:g} s: {problem or 'the brokers send no records'}")
        self._report(problem)

    def _report(self, problem: str | None) -> None:
        if (problem is None) != (self._problem is None):
            self._session.notify(f"Warning: {problem}; still waiting" if problem else "Reading goes on.")
        self._problem = problem

    def close(self) -> None:
        """Leave the group."""
        self._consumer.close()


async def _probe(client: KafkaClient, partitions: list[TopicPartition], limit_s: float) -> str | None:
    """Why a partition cannot be read; None if all can."""
    try:
        async with asyncio.timeout(max(limit_s, _PROBE_S)):
            _, errors = (await list_offsets(client, partitions, LATEST, retry_s=limit_s / 5)).split()
    except TimeoutError:
        return "the brokers do not respond"
    except ClientError as error:
        return str(error)
    return next((f"{partition} cannot be read: {error}" for partition, error in errors.items()), None)
