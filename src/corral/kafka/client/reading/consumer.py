"""The driver on librdkafka, for blocking code that needs a consumer group, or records decoded in C.

librdkafka retries for ever, follows a topic's name into another log, and is as silent about a dead broker as about an
idle topic. So this driver asks the brokers itself, and holds records back until their topic's ids are confirmed.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import confluent_kafka
from confluent_kafka import KafkaError, KafkaException, Message

from corral.kafka.admin.offsets import list_offsets, offset_ranges
from corral.kafka.client.client import TIMEOUT_S, KafkaClient
from corral.kafka.client.errors import ClientError
from corral.kafka.client.librdkafka import explain, make_consumer
from corral.kafka.client.reading.cursor import STALL_S, UNKNOWN, Cursor, Reaction, reaction_to
from corral.kafka.client.reading.events import TruncatedError
from corral.kafka.client.reading.messages import HeaderNames, last_offsets, partition_of, repair_headers
from corral.kafka.client.reading.probes import check_identities, current_range, is_compacted_away
from corral.kafka.protocol.partitions import LATEST, TopicPartition
from corral.system import timeouts
from corral.system.backoff import Backoff
from corral.system.clock import REAL_CLOCK, Clock

if TYPE_CHECKING:
    import threading
    from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping

    from corral.kafka.admin.identity import Identity
    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.client.reading.events import Event

T = TypeVar("T")

PROBE_S: Final = 5.0
"""How often the leaders of silent partitions are asked where these end."""
_FIRST_PAUSE_S: Final = 0.02
_LONGEST_PAUSE_S: Final = 0.5
_AT_ONCE: Final = 2_000
_LOCAL_ERRORS: Final = {
    KafkaError._AUTO_OFFSET_RESET: Reaction.LIST_OFFSETS,
    KafkaError._LOG_TRUNCATION: Reaction.LIST_OFFSETS,
    KafkaError._TRANSPORT: Reaction.RETRY,
    KafkaError._ALL_BROKERS_DOWN: Reaction.RETRY,
    KafkaError._RESOLVE: Reaction.RETRY,
    KafkaError._TIMED_OUT: Reaction.RETRY,
    KafkaError._UNKNOWN_TOPIC: Reaction.RETRY,
    KafkaError._UNKNOWN_PARTITION: Reaction.RETRY,
}
"""librdkafka's own error codes. All others follow the rule for a broker's."""

log = logging.getLogger(__name__)


class Polled(NamedTuple):
    """Records, and what happened after them."""

    messages: list[Message]
    events: list[Event]
    """Deleted, StalledError and TruncatedError. A truncated partition waits for :meth:`ConsumerReader.seek`."""
    size: int = 0
    """Bytes in the values that have arrived."""


class ConsumerReader:
    """Reads committed records. One thread at a time may use it. Raises ClientError, ConfigError and KafkaException."""

    def __init__(
        self,
        properties: ClientProperties,
        group: str,
        *,
        follows: bool = True,
        until: Mapping[TopicPartition, int] | None = None,
        tuning: Mapping[str, Any] | None = None,
        header_names: HeaderNames = HeaderNames.UNUSED,
        stall_s: float | None = None,
        clock: Clock = REAL_CLOCK,
        stopped: threading.Event | None = None,
    ) -> None:
        """Without ``follows`` each partition ends at ``until``, or where it does when the reading begins.

        ``group`` is joined only by :meth:`subscribe`. ``tuning`` has defaults for librdkafka.
        """
        # By default a full queue stops fetching for a second. An end shows only when a fetch has waited in vain.
        defaults = {"fetch.queue.backoff.ms": 10} | ({} if follows else {"fetch.wait.max.ms": 50})
        required = {"enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"}
        self._consumer = make_consumer(properties, {**defaults, **(tuning or {})}, {**required, "group.id": group})
        # One attempt is short, because a tool cannot be stopped meanwhile.
        self._client = KafkaClient(properties, timeout_s=timeouts.query_s(), retry_s=0)
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._follows = follows
        self._until = dict(until or {})
        """The ends outlast a rebalance, which would otherwise move them on in a busy topic."""
        self._header_names = header_names
        self._stall_s = stall_s
        self._clock = clock
        self._stopped = stopped
        self._is_member = False
        self.cursors: dict[TopicPartition, Cursor] = {}
        """Their positions are after the records that :meth:`read` has returned."""
        self.problem: str | None = None
        """Why some partition cannot be read at the moment. The reader goes on trying."""
        self._held: list[Message] = []
        """Records and errors from librdkafka that are not handed out yet."""
        self._out_of_range: dict[TopicPartition, bool] = {}
        """The partitions whose positions were refused, and whether a leader epoch proves a truncation."""
        self._failure: ClientError | None = None
        self._probed: dict[TopicPartition, int] = {}
        """The positions at the last probe."""
        self._probed_s = self._returned_s = clock.monotonic_s()
        self._has_new_partitions = False
        self._pauses = Backoff(_FIRST_PAUSE_S, _LONGEST_PAUSE_S, clock=clock.monotonic_s)

    def close(self) -> None:
        """Close all connections, and leave the group."""
        with self._runner:
            self._runner.run(self._client.__aexit__())
        self._consumer.close()

    def request(self, work: Callable[[KafkaClient], Awaitable[T]]) -> T:
        """Run an admin operation. It is repeated while no broker responds, unless the tool is stopped."""

        async def attempt() -> T:
            return await self._client.retry(lambda: work(self._client))

        backoff = Backoff(_FIRST_PAUSE_S, _LONGEST_PAUSE_S, timeout_s=TIMEOUT_S, clock=self._clock.monotonic_s)
        while True:
            try:
                return self._runner.run(attempt())
            except ClientError as error:
                if not error.is_retriable or backoff.expired or (self._stopped and self._stopped.is_set()):
                    raise
            self._clock.sleep(backoff.next(), self._stopped)

    # Partitions and offsets.

    def assign(self, positions: Mapping[TopicPartition, int], identities: Mapping[str, Identity] | None = None) -> None:
        """Read further partitions, from offsets or from ``EARLIEST``. Raises AnotherLogError.

        ``identities`` are the topics that the offsets belong to. Other topics are bound now.
        """
        address, known = self._client.properties.bootstrap_servers, identities or {}
        cursors = [
            Cursor(
                partition,
                address,
                position,
                self._until.get(partition),
                identity=known.get(partition.topic),
                stall_s=self._stall_s,
            )
            for partition, position in positions.items()
        ]
        self.request(lambda client: check_identities(client, cursors, self._clock.monotonic_s()))
        self.cursors |= {cursor.partition: cursor for cursor in cursors}
        self._probed |= positions
        self._has_new_partitions = True
        # Before any record arrives. After a failure, ``read`` tries again.
        with suppress(ClientError):
            self._runner.run(self._find_limits())
        self._start({cursor.partition: cursor.position for cursor in cursors})

    def subscribe(
        self, topic: str, find_starts: Callable[[list[TopicPartition]], Mapping[TopicPartition, int]]
    ) -> None:
        """Join the group. ``find_starts`` gets the partitions of each assignment, and returns their positions."""
        identities: dict[str, Identity] = {}

        def assigned(_: object, rows: list[confluent_kafka.TopicPartition]) -> None:
            if rows:
                self.assign(find_starts([TopicPartition(row.topic, row.partition) for row in rows]), identities)
                identities.update((topic, cursor.identity) for cursor in self.cursors.values() if cursor.identity)

        def revoked(_: object, rows: list[confluent_kafka.TopicPartition]) -> None:
            gone = {TopicPartition(row.topic, row.partition) for row in rows}
            self._held = [message for message in self._held if partition_of(message) not in gone]
            for partition in gone:
                self.cursors.pop(partition, None)
                self._out_of_range.pop(partition, None)

        self._is_member = True
        self._consumer.subscribe([topic], on_assign=assigned, on_revoke=revoked)

    def seek(self, partition: TopicPartition, position: int) -> None:
        """Continue a partition at an offset."""
        cursor = self.cursors[partition]
        cursor.position, cursor.end = position, UNKNOWN
        self._has_new_partitions = True
        self._start({partition: position}, is_assigned=True)

    def _start(self, positions: Mapping[TopicPartition, int], *, is_assigned: bool = False) -> None:
        """librdkafka cannot seek in a partition that it has given up, so it gets the partition again."""
        try:
            if is_assigned:
                self._consumer.incremental_unassign(_rows(positions))
            self._consumer.incremental_assign(_rows(positions))
        except KafkaException as error:
            if not self._is_member or error.args[0].code() != KafkaError._STATE:
                raise
            # The member of a group with eager rebalancing can only replace its whole assignment.
            self._consumer.assign(_rows(self.positions))

    @property
    def positions(self) -> dict[TopicPartition, int]:
        """The next offset of each partition."""
        return {partition: cursor.position for partition, cursor in self.cursors.items()}

    @property
    def is_at_end(self) -> bool:
        """Whether all partitions are read to their ends. Without ``follows`` it stays so."""
        if self._out_of_range or self._failure or (self._is_member and not self.cursors):
            return False
        return all(cursor.is_at_end if self._follows else cursor.is_finished for cursor in self.cursors.values())

    def lag(self) -> int:
        """The offsets up to the high watermarks of the last responses."""
        behind = {partition: cursor.position for partition, cursor in self.cursors.items() if not cursor.is_at_end}
        return sum(
            max(0, self._consumer.get_watermark_offsets(row, cached=True)[1] - row.offset) for row in _rows(behind)
        )

    def committed(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """The offsets that the group has for these partitions."""
        rows = self._consumer.committed(_rows(dict.fromkeys(partitions, UNKNOWN)), 2 * TIMEOUT_S)
        for row in rows:
            if row.error is not None:
                raise KafkaException(row.error)
        return {TopicPartition(row.topic, row.partition): row.offset for row in rows if row.offset >= 0}

    def commit(self, offsets: Mapping[TopicPartition, int], *, waits: bool = True) -> None:
        """Store offsets for the group. Without ``waits`` a failure goes unnoticed, and any thread may call it."""
        if offsets and waits:
            self._consumer.commit(offsets=_rows(offsets), asynchronous=False)
        elif offsets:
            with suppress(KafkaException):
                self._consumer.commit(offsets=_rows(offsets), asynchronous=True)

    # Records.

    def read(self, count: int, wait_s: float, *, size: int = 32 << 20, lingers: bool = True) -> Polled:
        """At most ``count`` records, of about ``size`` bytes. Raises AnotherLogError and UnreadableError.

        It waits ``wait_s`` for the first record, and with ``lingers`` for further ones.
        """
        if self._failure is not None:
            raise self._failure
        self._excuse_absence()
        messages: list[Message] = []
        events: list[Event] = []
        arrived, is_full = 0, False
        try:
            if self._has_new_partitions:
                self._runner.run(self._find_limits())
            if not self._held:
                arrived, is_full = self._consume(count, size, wait_s, lingers=lingers)
            if self._held:
                messages = self._release()
            for partition in list(self._out_of_range):
                events += self._resolve(self.cursors[partition])
            if self._clock.monotonic_s() - self._probed_s >= min(PROBE_S, (self._stall_s or TIMEOUT_S) / 2):
                events += self._runner.run(self._probe(had_turn=not is_full))
            self._pauses.reset()
        except ClientError as error:
            if error.is_retriable:
                events += self._wait_for_brokers(error)
            else:
                self._failure = error
        if self._failure is not None and not messages and not events:
            raise self._failure
        self._returned_s = self._clock.monotonic_s()
        return Polled(messages, events, arrived)

    def _consume(self, count: int, size: int, wait_s: float, *, lingers: bool) -> tuple[int, bool]:
        """Take what librdkafka has. Returns its bytes, and whether more may be waiting."""
        arrived = 0
        if not lingers:
            first = self._consumer.poll(wait_s)
            if first is None:
                return 0, False
            self._held.append(first)
            arrived, wait_s = len(first), 0
        deadline_s = self._clock.monotonic_s() + 10 * wait_s
        while (wanted := min(_AT_ONCE, count - len(self._held))) and arrived < size:
            messages = self._consumer.consume(wanted, wait_s)
            self._held += messages
            arrived += sum(map(len, messages))
            if len(messages) < wanted:
                return arrived, False
            if self._clock.monotonic_s() >= deadline_s:
                break
        return arrived, True

    def _release(self) -> list[Message]:
        """Hand out the held records if they are of the right logs, and move the cursors. After an error they stay."""
        records, signals, failure = self._split(self._held)
        topics = {topic for topic, _ in self.cursors}
        lasts = last_offsets(records, topics)
        if beyond := {partition: last for partition, last in lasts.items() if not self._wants(partition, last)}:
            records = [message for message in records if self._wants(partition_of(message), message.offset() or 0)]
        touched = {*lasts, *(partition_of(signal) for signal in signals if not self._is_known_end(signal))}
        if touched := touched & self.cursors.keys():
            self._runner.run(self._confirm(records, [self.cursors[partition] for partition in touched]))
        self._held, self._failure = [], failure
        # A busy partition must not crowd out the unfinished ones. In a group, a pause would outlast a rebalance.
        if beyond and not self._is_member:
            self._consumer.pause(_rows(beyond))
        for partition, last in lasts.items():
            if cursor := self.cursors.get(partition):
                cursor.advance(cursor.limit(last + 1))
                cursor.end = cursor.end if cursor.end >= cursor.position else UNKNOWN
        # After the records, so that deleted offsets are counted from the last one.
        for signal in signals:
            self._take_signal(signal)
        if self.problem and not any(cursor.is_silent for cursor in self.cursors.values()):
            self.problem = None
        return records

    async def _confirm(self, records: list[Message], cursors: Collection[Cursor]) -> None:
        await repair_headers(self._client, records, self._header_names)
        await check_identities(self._client, cursors, self._clock.monotonic_s())

    def _wants(self, partition: TopicPartition, offset: int) -> bool:
        cursor = self.cursors.get(partition)
        return cursor is not None and cursor.limit(offset + 1) > offset

    def _is_known_end(self, signal: Message) -> bool:
        """An end at the position moves nothing, so it needs no request."""
        cursor, error = self.cursors.get(partition_of(signal)), signal.error()
        is_end = error is not None and error.code() == KafkaError._PARTITION_EOF
        return is_end and cursor is not None and cursor.position == signal.offset()

    def _split(self, messages: list[Message]) -> tuple[list[Message], list[Message], ClientError | None]:
        """Records, messages that are not records, and a final error. librdkafka would go on after a damaged batch."""
        if not any(map(Message.error, messages)):
            return messages, [], None
        records: list[Message] = []
        signals: list[Message] = []
        start = 0
        for index, error in [pair for pair in enumerate(map(Message.error, messages)) if pair[1] is not None]:
            assert error is not None
            records += messages[start:index]
            start = index + 1
            # librdkafka looks for the coordinator even of a group that it never joins.
            if error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED and not self._is_member:
                continue
            if error.code() != KafkaError._PARTITION_EOF and _reaction(error) is Reaction.REFUSE:
                cursor = self.cursors.get(partition_of(messages[index]))
                cause = explain(error)
                return records, signals, ClientError(cause) if cursor is None else cursor.refused(cause, error.code())
            signals.append(messages[index])
        return records + messages[start:], signals, None

    def _take_signal(self, signal: Message) -> None:
        cursor, error = self.cursors.get(partition_of(signal)), signal.error()
        assert error is not None
        if cursor is not None and error.code() == KafkaError._PARTITION_EOF:
            # Transaction markers and aborted records can follow the last record.
            if (end := signal.offset() or 0) >= cursor.position:
                cursor.advance(cursor.limit(end))
                cursor.ends_at(end)
                cursor.until = None if self._follows else cursor.position
        elif cursor is not None and _reaction(error) is Reaction.LIST_OFFSETS:
            self._out_of_range[cursor.partition] = "truncation" in error.str().lower()
        else:
            log.debug("librdkafka retries after: %s", explain(error))

    def _resolve(self, cursor: Cursor) -> list[Event]:
        """Find out why a position was refused."""
        first, end = self._runner.run(current_range(self._client, cursor))
        is_certain = self._out_of_range.pop(cursor.partition)
        if cursor.is_finished:
            return []
        event = None if cursor.position < 0 else cursor.out_of_range(first, end, is_certain=is_certain)
        if not isinstance(event, TruncatedError):
            self.seek(cursor.partition, cursor.position)
        return [] if event is None else [event]

    # Silence.

    def _excuse_absence(self) -> None:
        """A long time in which the tool has not read, as behind a pager, is not the broker's silence."""
        now_s = self._clock.monotonic_s()
        if now_s - self._returned_s >= max(PROBE_S, (self._stall_s or STALL_S) / 2):
            for cursor in self.cursors.values():
                if cursor.is_silent:
                    cursor.silent(now_s, had_turn=False)

    async def _find_limits(self) -> None:
        """Look up ``EARLIEST``, and the ends at which to stop. The next probe tries again where a leader is missing."""
        lacking = [
            partition
            for partition, cursor in self.cursors.items()
            if cursor.position < 0 or (cursor.until is None and not self._follows)
        ]
        ranges, _ = (await offset_ranges(self._client, lacking)).split()
        self._has_new_partitions = False
        for partition, (first, end) in ranges.items():
            cursor = self.cursors[partition]
            if cursor.position < 0:
                cursor.position = self._probed[partition] = first
            # A position after the end is not finished: the broker will refuse it.
            if not self._follows and cursor.position <= end:
                cursor.until = self._until.setdefault(partition, end)

    async def _probe(self, *, had_turn: bool) -> list[Event]:
        """Tell idle partitions from stalled ones."""
        if self._failure is not None:
            return []
        silent = {
            partition: cursor
            for partition, cursor in self.cursors.items()
            if cursor.position == self._probed.get(partition) and not cursor.is_finished
        }
        await check_identities(self._client, silent.values(), self._clock.monotonic_s())
        await self._find_limits()
        ends, errors = (await list_offsets(self._client, silent, LATEST, read_committed=True)).split()
        events: list[Event] = []
        for row in self._consumer.position(_rows(dict.fromkeys(ends, UNKNOWN))):
            partition = TopicPartition(row.topic, row.partition)
            if await self._explains_silence(silent[partition], ends[partition], row.offset, had_turn=had_turn):
                del silent[partition]
        for partition, cursor in silent.items():
            # Busy partitions do not excuse a leader that fails.
            counts = had_turn or partition in errors
            if stalled := cursor.silent(self._clock.monotonic_s(), errors.get(partition), had_turn=counts):
                events.append(stalled)
        self.problem = next((f"{partition} cannot be read: {error}" for partition, error in errors.items()), None)
        self._probed, self._probed_s = self.positions, self._clock.monotonic_s()
        return events

    async def _explains_silence(self, cursor: Cursor, end: int, consumed: int, *, had_turn: bool) -> bool:
        """``consumed`` is librdkafka's position, which has passed the markers that it does not hand out."""
        before = cursor.position
        # An open transaction can lie before the position. A log that ends there was truncated, which a fetch will show.
        if end < before and (await current_range(self._client, cursor)).end < before:
            return False
        if consumed <= end:
            cursor.advance(cursor.limit(consumed))
        cursor.ends_at(end)
        if had_turn and await is_compacted_away(self._client, cursor, self._clock.monotonic_s()):
            cursor.advance(cursor.end)
        if cursor.is_at_end and cursor.until is not None:
            # A transaction that is still open ends the reading.
            cursor.until = cursor.position
        return cursor.is_at_end or cursor.position > before

    def _wait_for_brokers(self, error: ClientError) -> list[Event]:
        self._client.invalidate()
        pause_s = self._pauses.next()
        # The first failure is mostly that of an idle connection, which the broker has closed.
        if pause_s > _FIRST_PAUSE_S:
            self.problem = str(error)
        self._clock.sleep(pause_s, self._stopped)
        now_s = self._clock.monotonic_s()
        stalls = [cursor.silent(now_s, error) for cursor in self.cursors.values() if not cursor.is_finished]
        return [stalled for stalled in stalls if stalled is not None]


def _reaction(error: KafkaError) -> Reaction:
    return _LOCAL_ERRORS.get(error.code()) or (Reaction.RETRY if error.retriable() else reaction_to(error.code()))


def _rows(offsets: Mapping[TopicPartition, int]) -> list[confluent_kafka.TopicPartition]:
    return [confluent_kafka.TopicPartition(*partition, offset) for partition, offset in offsets.items()]
