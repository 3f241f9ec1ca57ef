"""Reads the records of ``corral topic consume``, and tells the user what the partition reader meets."""

from __future__ import annotations

import shlex
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.client.errors import ClientError
from corral.kafka.client.reading.events import Deleted, ReadError, TruncatedError
from corral.kafka.protocol.partitions import EARLIEST, TopicPartition
from corral.kafka.records.batch import Record
from corral.ops.errors import OpsError
from corral.ops.records.counting import pass_markers
from corral.system.clock import REAL_CLOCK, Clock

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corral.kafka.client.reading.events import Event
    from corral.ops.records.session import Session

WAIT_S: Final = 60.0
"""It is longer than the session timeout, after which a group takes the partitions of a member that has crashed."""
_FETCHED: Final = 6000
_FETCHED_IN_GROUP: Final = 1000
"""A member commits after each portion, and must poll again in time even if its output is slow."""
_POLL_S: Final = 0.1
_JOIN_S: Final = 5.0
"""A member without a partition says so after this time."""


class Reading:
    """Reads partitions of one topic, alone or in a group. Raises OpsError, ClientError and KafkaException."""

    def __init__(
        self,
        session: Session,
        partitions: list[TopicPartition],
        group: str | None,
        *,
        follow: bool,
        with_headers: bool,
        until: Mapping[TopicPartition, int] | None = None,
        wait_s: float | None = None,
        clock: Clock = REAL_CLOCK,
    ) -> None:
        """It gives up after ``wait_s`` without progress. None: it only warns."""
        # librdkafka is loaded only by the commands that use it.
        from corral.kafka.client.reading.consumer import ConsumerReader
        from corral.kafka.client.reading.messages import HeaderNames

        self._session = session
        self._partitions = partitions
        self._topic = partitions[0].topic
        self._group = group
        self._follows = follow
        self._with_headers = with_headers
        self._wait_s = wait_s
        self._clock = clock
        self._reader = ConsumerReader(
            session.properties,
            group or "corral-topic-consume",
            follows=follow,
            until=until,
            header_names=HeaderNames.EXACT if with_headers else HeaderNames.UNUSED,
            stall_s=wait_s,
            clock=clock,
        )
        self._uncommitted: dict[int, int] = {}
        self._noted: dict[TopicPartition, int] = {}
        """The positions that need no further commit."""
        self._assigned_s = clock.monotonic_s()
        """When the reader last had partitions."""
        self._problem: str | None = None
        self.count = 0
        """The records that were shown."""
        self.missed = 0
        """The offsets that the topic deleted before they were read."""

    def start(self, offsets: Mapping[TopicPartition, int] | None, position: str | None) -> None:
        """Begin at the offsets of a position, or at the beginning; a group only where it has committed nothing."""
        starts = dict.fromkeys(self._partitions, EARLIEST) if offsets is None else offsets
        if (group := self._group) is None:
            self._reader.assign(starts)
            return

        def find_starts(partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
            committed = self._reader.committed(partitions)
            new = {partition: starts.get(partition, EARLIEST) for partition in partitions if partition not in committed}
            if committed and position is not None:
                self._session.notify(
                    f"Warning: {self._group} goes on at its committed offsets, not at {position}; to move it,"
                    f" end this command and run:"
                    f" corral group seek {shlex.quote(group)} --topic {self._topic} --to {shlex.quote(position)}"
                )
            # The next member must begin there, too, even if this one reads nothing.
            self._reader.commit({partition: offset for partition, offset in new.items() if offset >= 0})
            self._noted = self._noted | committed | new
            return committed | new

        self._reader.subscribe(self._topic, find_starts)

    def read(self, show: Callable[[int, Record], None], advance: Callable[[int], None], limit: int | None) -> None:
        """Show records up to a limit. Unless it follows, it ends where the partitions ended at the start."""
        portion = _FETCHED if self._group is None else _FETCHED_IN_GROUP
        while (limit is None or self.count < limit) and (self._follows or not self._reader.is_at_end):
            try:
                messages, events, _ = self._reader.read(min(portion, limit - self.count) if limit else portion, _POLL_S)
            except ReadError as error:
                raise OpsError(str(error)) from error
            for message in messages:
                partition, offset = message.partition() or 0, message.offset() or 0
                headers: Any = tuple(message.headers() or ()) if self._with_headers else ()
                show(partition, Record(offset, message.timestamp()[1], message.key(), message.value(), headers))
                self.count += 1
                self._uncommitted[partition] = offset + 1
            for event in events:
                self._take(event)
            self._note_positions(self._reader.positions)
            if messages or events or self._uncommitted:
                advance(len(messages))
                self.checkpoint()
            self._report(self._reader.problem or self._check_assignment())
        if self._group is not None and self.count == limit:
            positions = {partition: offset for partition, offset in self._reader.positions.items() if offset > 0}
            # All that was printed is committed already.
            with suppress(ClientError):
                self._note_positions(self._session.call(pass_markers, positions, self._wait_s))
            self.checkpoint()

    def _note_positions(self, positions: Mapping[TopicPartition, int]) -> None:
        """Transaction markers and aborted records after the last record must not remain as the group's lag."""
        for partition, offset in positions.items():
            if offset > 0 and offset != self._noted.get(partition):
                self._uncommitted[partition.partition] = self._noted[partition] = offset

    def _take(self, event: Event) -> None:
        if isinstance(event, Deleted):
            first, stop = event.offsets.start, event.offsets.stop
            self.missed += stop - first
            self._uncommitted[event.partition.partition] = stop
            self._session.notify(f"Warning: {event.partition} has deleted the offsets {first} to {stop - 1}")
        elif isinstance(event, TruncatedError):
            self._session.notify(f"Warning: {event}; reading it from its beginning")
            self._reader.seek(event.partition, event.offsets.start)
        elif self._wait_s is None:
            self._session.notify(f"Warning: {event}; still waiting")
        else:
            self.checkpoint()
            raise OpsError(f"nothing was read for {self._wait_s:g} s: {self._reader.problem or event}")

    def _check_assignment(self) -> str | None:
        now_s = self._clock.monotonic_s()
        if self._reader.cursors:
            self._assigned_s = now_s
        problem = f"the group {self._group} has given this member no partition"
        if self._wait_s is not None and now_s - self._assigned_s >= self._wait_s:
            raise OpsError(f"nothing was read for {self._wait_s:g} s: {problem}")
        return problem if now_s - self._assigned_s >= _JOIN_S else None

    def checkpoint(self) -> None:
        """Flush the output, and let a group commit what it has."""
        sys.stdout.flush()
        offsets, self._uncommitted = self._uncommitted, {}
        if self._group is not None:
            self._reader.commit({TopicPartition(self._topic, index): offset for index, offset in offsets.items()})

    def _report(self, problem: str | None) -> None:
        if (problem is None) != (self._problem is None):
            self._session.notify(f"Warning: {problem}; still waiting" if problem else "Reading goes on.")
        self._problem = problem

    def close(self) -> None:
        """Leave the group."""
        self._reader.close()
