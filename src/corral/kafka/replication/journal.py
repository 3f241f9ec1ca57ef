"""Internal topics as journals of the coordinators, which keep their state in memory and write each change here.

A coordinator is responsible for the groups (or transactions) of those partitions of its topic that this broker leads.
When the broker becomes the leader of one, it reads the partition from its start and hands everything to the
coordinator, in pieces, so that other clients are served meanwhile.
"""

from __future__ import annotations

import asyncio
import logging
import os
from typing import TYPE_CHECKING, Final, Protocol

from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import Origin
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import BatchHeader, Record, read_records
from corral.kafka.records.keyed import keyed_batch
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.system.clock import Clock

log = logging.getLogger(__name__)

_PIECE_BYTES: Final = 64 << 10
"""What is loaded between two turns of the event loop: about a millisecond of work."""

_REPLICATION_POLL_S: Final = 0.01
"""The other replicas mostly need a few milliseconds to follow a new leader."""

WRITE_TIMEOUT_MS: Final = 5000

_native: Final = NATIVE
"""See ``native/broker/journal.c``."""

_COORDINATOR_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.KAFKA_STORAGE_ERROR: ErrorCode.NOT_COORDINATOR,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.RECORD_LIST_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
"""The errors that clients of a coordinator get when it cannot write."""


class JournalReader(Protocol):
    """What a coordinator does when the partitions that it is responsible for change."""

    def start_loading(self, partition: int, leader_epoch: int) -> None:
        """This broker now leads the partition. Until ``finish_loading``, requests get COORDINATOR_LOAD_IN_PROGRESS."""

    def load_batch(self, partition: int, header: BatchHeader, records: Sequence[Record]) -> None:
        """The next batch of the partition. Its header marks control and transactional batches."""

    def finish_loading(self, partition: int, now_ms: int) -> None:
        """Everything has been read: serve the groups or transactions of this partition, and start their timers.

        ``now_ms`` is of the monotonic clock.
        """

    def unload(self, partition: int) -> None:
        """Another broker leads the partition now: forget its state, answer waiting clients NOT_COORDINATOR."""


class Journal(Protocol):
    """Writes to the partitions of one internal topic.

    ``done`` is called when a batch is replicated or has failed, with the error for the clients of the coordinator. That
    can be before ``append`` returns.
    """

    def append(
        self, partition: int, records: Sequence[tuple[bytes, bytes | None]], done: Callable[[ErrorCode], None]
    ) -> None:
        """Write records, each a key and a value, as one batch."""

    def append_batch(self, partition: int, batch: bytes, done: Callable[[ErrorCode], None]) -> None:
        """Write a batch that has a producer id or control bits."""

    def end_offset(self, partition: int) -> int:
        """The offset that the next record will have."""

    def delete_before(self, partition: int, offset: int) -> None:
        """The records below an offset are not needed any more. Only for topics that are not compacted."""


class TopicJournal:
    """The :class:`Journal` of an internal topic, in the partitions that this broker leads."""

    def __init__(self, topic: str, replicas: Replicas, clock: Clock, timeout_ms: int = WRITE_TIMEOUT_MS) -> None:
        """``timeout_ms`` is how long a write may wait for other replicas before it counts as failed.

        Its records may still be replicated later, as with every write whose answer is lost. Without the limit, clients
        of a broker that is cut off would never look for the new coordinator.
        """
        self._topic = topic
        self._replicas = replicas
        self._clock = clock
        self._timeout_ms = timeout_ms

    def append(
        self, partition: int, records: Sequence[tuple[bytes, bytes | None]], done: Callable[[ErrorCode], None]
    ) -> None:
        """See :class:`Journal`."""
        now_ms = self._clock.wall_ms()
        replica = self._replicas.find(self._topic, partition)
        end_offset = 0 if _native is None or replica is None else _native.append_records(replica, records, now_ms)
        if replica is None or not end_offset:
            self._write(replica, keyed_batch(records, now_ms), now_ms, done)
        else:
            self.when_replicated(replica, end_offset, done)

    def append_batch(self, partition: int, batch: bytes, done: Callable[[ErrorCode], None]) -> None:
        """See :class:`Journal`."""
        self._write(self._replicas.find(self._topic, partition), bytearray(batch), self._clock.wall_ms(), done)

    def _write(
        self, replica: Partition | None, batch: bytearray, now_ms: int, done: Callable[[ErrorCode], None]
    ) -> None:
        if replica is None:
            code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        elif not replica.is_leader:
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        elif not replica.has_enough_replicas:
            code = ErrorCode.NOT_ENOUGH_REPLICAS
        else:
            try:
                end_offset = replica.append(batch, now_ms, Origin.COORDINATOR).last_offset + 1
            except (AppendError, StorageError) as error:
                log.warning("cannot write to %r: %s", replica, error)
                code = error.code if isinstance(error, AppendError) else ErrorCode.KAFKA_STORAGE_ERROR
            else:
                self.when_replicated(replica, end_offset, done)
                return
        done(_COORDINATOR_ERRORS.get(code, code))

    def when_replicated(self, replica: Partition, end_offset: int, done: Callable[[ErrorCode], None]) -> None:
        """Call ``done`` as :meth:`append` does, for a batch that was written just now."""
        if replica.log.high_watermark >= end_offset:
            done(ErrorCode.NONE)
        else:
            replica.when_replicated(end_offset, _once(done, self._timeout_ms))

    def end_offset(self, partition: int) -> int:
        """See :class:`Journal`."""
        replica = self._replicas.find(self._topic, partition)
        return replica.log.end_offset if replica else 0

    def delete_before(self, partition: int, offset: int) -> None:
        """See :class:`Journal`."""
        replica = self._replicas.find(self._topic, partition)
        if replica is not None and replica.is_leader:
            replica.log.delete_before(min(offset, replica.high_watermark), "later snapshots replace them")


def _once(done: Callable[[ErrorCode], None], timeout_ms: int) -> Callable[[ErrorCode], None]:
    """Call ``done`` with the first result, which is REQUEST_TIMED_OUT if there is none in time."""
    is_done = False

    def finish(code: ErrorCode) -> None:
        nonlocal is_done
        if not is_done:
            is_done = True
            timer.cancel()
            done(_COORDINATOR_ERRORS.get(code, code))

    timer = asyncio.get_running_loop().call_later(timeout_ms / 1000, finish, ErrorCode.REQUEST_TIMED_OUT)
    return finish


class JournalLoader:
    """Hands the partitions of an internal topic to its coordinator whenever this broker becomes their leader.

    ``call_soon`` calls a function after other work had its turn.
    """

    def __init__(
        self,
        topic: str,
        replicas: Replicas,
        reader: JournalReader,
        call_soon: Callable[[Callable[[], None]], object],
        clock: Clock,
    ) -> None:
        self._topic = topic
        self._reader = reader
        self._call_soon = call_soon
        self._clock = clock
        self._loaded: dict[int, object] = {}
        """Partitions that the coordinator has or is being given, each with an object that stands for this loading."""
        self._epochs: dict[int, int] = {}
        """The last leader epochs of these partitions."""
        replicas.on_leadership.append(self._leadership_changed)

    def _leadership_changed(self, partition: Partition) -> None:
        if partition.topic != self._topic:
            return
        index, epoch = partition.index, partition.leader_epoch
        # In an epoch of which this broker has not heard, another one may have been the coordinator. What it has told
        # others has a newer epoch than what this one would tell them.
        has_missed_epochs = epoch > self._epochs.get(index, epoch) + 1
        if (has_missed_epochs or not partition.is_leader) and self._loaded.pop(index, None) is not None:
            self._reader.unload(index)
        if not partition.is_leader:
            self._epochs.pop(index, None)
            return
        self._epochs[index] = epoch
        if index not in self._loaded:
            loading = self._loaded[index] = object()
            self._reader.start_loading(index, epoch)
            self._load(partition, partition.log.start_offset, loading)

    def _load(self, partition: Partition, offset: int, loading: object, needed: int | None = None) -> None:
        """Load the next piece, from ``offset`` on. Serve clients when the records before ``needed`` are replicated.

        A coordinator may answer without a write: a partition is part of a transaction already. If the records that say
        so were lost with this broker, the next coordinator would not know it.
        """
        if self._loaded.get(partition.index) is not loading:
            return
        try:
            next_offset = self._load_piece(partition, offset)
        except (StorageError, OSError, ProtocolError) as error:
            log.warning(
                "cannot load %r from offset %d on, so its coordinator serves no clients: %s", partition, offset, error
            )
            return
        if next_offset != offset:
            self._call_soon(lambda: self._load(partition, next_offset, loading, needed))
            return
        if needed is None:
            needed = offset
        # With too few replicas nothing counts as replicated. Then this broker still has all that the others have.
        if partition.high_watermark >= needed or not partition.has_enough_replicas:
            self._reader.finish_loading(partition.index, self._clock.monotonic_ms())
        else:
            # Others may write the ends of transactions meanwhile, so it goes on with loading.
            asyncio.get_running_loop().call_later(_REPLICATION_POLL_S, self._load, partition, offset, loading, needed)

    def _load_piece(self, partition: Partition, offset: int) -> int:
        """Load some batches. Returns the offset after them; ``offset`` itself at the end of the log."""
        found = partition.read(offset, _PIECE_BYTES, partition.log.end_offset, at_least_one=True)
        data = memoryview(os.pread(found.descriptor, found.size, found.position) if found.size else b"")
        position = 0
        while position < len(data):
            header = BatchHeader.at(data, position)
            if header.record_count:
                batch = data[position : position + header.size]
                self._reader.load_batch(partition.index, header, list(read_records(batch, header)))
            position += header.size
            offset = header.last_offset + 1
        return offset
