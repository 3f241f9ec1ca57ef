"""Produce requests: append each batch, and respond when it is replicated as far as ``acks`` demands."""

from __future__ import annotations

import functools
import logging
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import Origin, PartitionLog
from corral.kafka.log.producer_state.producers import Producers
from corral.kafka.metadata.internal_topics import INTERNAL_TOPICS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.quotas.throttling import PRODUCED_BYTES
from corral.kafka.records.batch import CODEC_MASK, HEADER_BYTES, LENGTH_END, MAGIC, TRANSACTIONAL
from corral.kafka.records.budget import TURN_NS, Budget, OverBudgetError
from corral.kafka.records.compression import Codec
from corral.kafka.replication.partition import ALL_REPLICAS, Partition
from corral.kafka.security.acls import Operation, ResourceType
from corral.kafka.server.metrics.requests import PRODUCE
from corral.kafka.server.missing_replicas import missing_replica_error
from corral.kafka.server.network.connection import PATTERN_START, PendingResponse
from corral.kafka.server.network.receive_buffers import is_reused
from corral.kafka.server.produce import codec as produce_codec
from corral.kafka.server.produce.codec import PartitionData, PartitionResult, ProduceData
from corral.kafka.server.produce.transaction_admission import ADDS_PARTITIONS, Refused
from corral.kafka.transactions.transaction import SECOND_PROTOCOL
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    import asyncio

    from corral.kafka.log.validation import Admitted
    from corral.kafka.server.network.connection import Connection
    from corral.kafka.server.produce.codec import Pattern
    from corral.kafka.server.produce.context import ProduceContext

log = logging.getLogger(__name__)

_NOTHING: Final[Refused] = {}
_SIZE: Final = struct.Struct(">i")
_VERSION: Final = struct.Struct(">h")
_ZSTD_SINCE: Final = 7
_ADMIN_CLIENT: Final = "__admin_client"
"""The client id with which Kafka's tools may write to internal topics."""
_MAGIC_POSITION: Final = 16
_ATTRIBUTES_POSITION: Final = 22
"""The lower byte of the attributes."""
_LEAST_LENGTH: Final = 14
"""The length of the smallest message of the oldest format."""
_PARTITION_NS: Final = 100_000
"""Cost of one partition of a request, apart from its records."""
_TURN_PARTITIONS_MAX: Final = TURN_NS // _PARTITION_NS + 1
"""No turn appends more batches: those that the budget allows, after one that a thread has checked."""
REQUEST_DECOMPRESSED_BYTES_MAX: Final = 1 << 30
"""Once the batches of a request have expanded to this size, its other compressed batches are refused."""
_TOO_MUCH: Final = (
    f"The batches of one request may expand to {REQUEST_DECOMPRESSED_BYTES_MAX} bytes; send smaller requests"
)
_ERRORS_WITHOUT_START: Final = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)
"""Answers with other errors of a batch say where the log begins."""


def produce(
    context: ProduceContext, answer: PendingResponse, data: memoryview, position: int, version: int, head: bytes
) -> None:
    """Handle one request, whose body begins at ``position``. ``head`` is the header of its response."""
    _Produce(context, answer, data, position, version, head).advance()


def _topic(context: ProduceContext, data: PartitionData) -> str:
    """The topic that a producer names, perhaps by its id; empty if it does not exist."""
    return data.topic or context.metadata.topic_name(data.topic_id) or ""


def _find_denied(context: ProduceContext, answer: PendingResponse, request: ProduceData) -> Refused:
    """The partitions to which the producer may not write, each with its error."""
    subject = answer.connection
    authorizer = context.authorizer
    if request.transactional_id:
        may_write = authorizer is None or authorizer.demand(
            subject, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id, api="Produce"
        )
    else:
        # No coordinator would ever end such a transaction.
        may_write = not any(_is_transactional(each.batch) for each in request.partitions)
    if not may_write:
        code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        return {(_topic(context, each), each.partition): code for each in request.partitions}
    if authorizer is None:
        return _NOTHING
    topics = dict.fromkeys(_topic(context, each) for each in request.partitions)
    denied = {
        topic
        for topic in topics
        if topic and not authorizer.demand(subject, Operation.WRITE, ResourceType.TOPIC, topic, api="Produce")
    }
    return {
        (topic, each.partition): ErrorCode.TOPIC_AUTHORIZATION_FAILED
        for each in request.partitions
        if (topic := _topic(context, each)) in denied
    }


def _is_transactional(batch: memoryview | None) -> bool:
    return (
        batch is not None
        and len(batch) >= HEADER_BYTES
        and batch[_ATTRIBUTES_POSITION] & TRANSACTIONAL != 0
        and batch[_MAGIC_POSITION] == MAGIC
    )


class _Produce:
    """One request, until its batches are appended.

    Mostly that happens at once. A request that waits for a transaction coordinator, for the next turn of the event loop
    or for a thread holds back the later requests of its connection, so the order of each partition is kept.
    """

    __slots__ = (
        "_answer",
        "_checked",
        "_context",
        "_data",
        "_decompressed_bytes",
        "_denied",
        "_head",
        "_is_held",
        "_position",
        "_postponed",
        "_request",
        "_results",
        "_version",
        "_waits",
    )

    def __init__(
        self,
        context: ProduceContext,
        answer: PendingResponse,
        data: memoryview,
        position: int,
        version: int,
        head: bytes,
    ) -> None:
        self._context = context
        self._answer = answer
        self._data = data
        self._position = position
        self._version = version
        self._head = head
        self._request = produce_codec.read_request(data, position, version)
        self._denied = _find_denied(context, answer, self._request)
        self._results: list[PartitionResult] = []
        self._waits: list[_Wait] = []
        self._decompressed_bytes = 0
        self._is_held = False
        self._postponed = -1
        """The index of the last batch that had to wait for a full budget."""
        self._checked: tuple[Partition, Admitted | AppendError] | None = None
        """What a thread has made of the next batch, and for which replica."""

    def advance(self) -> None:
        """Append the remaining batches. A transaction is verified after each pause, because it may have ended."""
        context, request = self._context, self._request
        if len(request.partitions) > _TURN_PARTITIONS_MAX and not self._is_held:
            # Decoding the request has used this turn.
            self._hold()
            context.batch_work.start(self._continue(None))
            return
        if not request.transactional_id:
            self._write(_NOTHING)
            return
        admitted: Refused | None = None
        is_late = False

        def write(refused: Refused) -> None:
            nonlocal admitted
            admitted = refused
            if is_late:
                with self._closing_on_error():
                    self._write(refused)

        done = len(self._results)
        remaining = request.partitions[done : done + _TURN_PARTITIONS_MAX] if done else request.partitions
        if self._denied:
            remaining = [each for each in remaining if (_topic(context, each), each.partition) not in self._denied]
        context.transaction_admission.admit_batches(request._replace(partitions=remaining), self._version, write)
        if admitted is None:
            is_late = True
            self._hold()
        else:
            self._write(admitted)

    @contextmanager
    def _closing_on_error(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            # A bug or a lack of memory must not leave the client waiting.
            log.exception("cannot handle a Produce request of %s", self._answer.connection.client_host)
            self._answer.connection.close()

    def _hold(self) -> None:
        """Keep the request beyond this turn of the event loop."""
        if self._is_held:
            return
        self._is_held = True
        self._answer.hold_others()
        if is_reused(len(self._data)):
            self._data = memoryview(bytearray(self._data))
            self._request = produce_codec.read_request(self._data, self._position, self._version)

    def _write(self, refused: Refused) -> None:
        """Append the remaining batches, apart from those that the transaction coordinator has ``refused``."""
        context, results, partitions = self._context, self._results, self._request.partitions
        budget = context.batch_work.budget
        now_ms = context.clock.wall_ms()
        while len(results) < len(partitions):
            each = partitions[len(results)]
            checked, self._checked = self._checked, None
            target = self._find_partition(each, refused)
            try:
                if checked is None:
                    budget.spend(_PARTITION_NS)
                results.append(self._append(target, each, checked, now_ms) if isinstance(target, Partition) else target)
            except OverBudgetError:
                self._hold()
                context.batch_work.start(self._continue(target if isinstance(target, Partition) else None))
                return
        self._finish()
        if self._is_held:
            self._answer.let_others_pass()

    async def _continue(self, partition: Partition | None) -> None:
        """Try the next batch again with a full budget. If it has had one, check it in a thread."""
        work, index = self._context.batch_work, len(self._results)
        with self._closing_on_error():
            if index == self._postponed and partition is not None:
                batch, budget = self._request.partitions[index].batch, Budget()
                assert batch is not None
                if self._is_copy(partition):
                    check = functools.partial(partition.log.rules.admit_copy, batch, budget)
                else:
                    now_ms = self._context.clock.wall_ms()
                    check = functools.partial(partition.log.rules.admit, batch, Origin.CLIENT, now_ms, budget)
                try:
                    self._checked = partition, await work.in_thread(check)
                except AppendError as error:
                    # The traceback would keep the decompressed records.
                    error.__context__ = None
                    self._checked = partition, error.with_traceback(None)
                self._decompressed_bytes += budget.decompressed_bytes
            self._postponed = index
            await work.next_turn()
            self.advance()

    def _is_copy(self, partition: Partition) -> bool:
        """Whether the client copies the topic from another cluster."""
        return partition.log.config.corral_copied_by == (self._answer.connection.client_id or None)

    def _find_partition(self, data: PartitionData, refused: Refused) -> Partition | PartitionResult:
        """The replica that may take a batch, or the error. The checks have Kafka's order."""
        context, batch, acks = self._context, data.batch, self._request.acks
        if batch is not None and _is_corrupt(batch):
            return _refused(data, ErrorCode.CORRUPT_MESSAGE)
        topic = _topic(context, data)
        if self._denied and (topic, data.partition) in self._denied:
            return _refused(data, self._denied[topic, data.partition])
        partition = context.replicas.find(topic, data.partition)
        if partition is None:
            return _refused(
                data, missing_replica_error(context.replicas, context.metadata, topic, data.partition, data.topic_id)
            )
        code = _check_format(batch, self._version)
        if code:
            return _refused(data, code, "The request must have one record batch of version 2")
        if topic in INTERNAL_TOPICS and self._answer.connection.client_id != _ADMIN_CLIENT:
            return _refused(data, ErrorCode.INVALID_TOPIC_EXCEPTION)
        if not -1 <= acks <= 1:
            return _refused(data, ErrorCode.INVALID_REQUIRED_ACKS)
        if refused and (topic, data.partition) in refused:
            return _refused(data, refused[topic, data.partition])
        if not partition.is_leader:
            return _refused(data, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if acks == ALL_REPLICAS and not partition.has_enough_replicas:
            return _refused(data, ErrorCode.NOT_ENOUGH_REPLICAS)
        return partition

    def _append(
        self,
        partition: Partition,
        data: PartitionData,
        checked: tuple[Partition, Admitted | AppendError] | None,
        now_ms: int,
    ) -> PartitionResult:
        """Append a batch as the leader. Raises OverBudgetError."""
        request, batch, budget = self._request, data.batch, self._context.batch_work.budget
        assert batch is not None
        version = SECOND_PROTOCOL if request.transactional_id and self._version >= ADDS_PARTITIONS else 0
        is_copy = self._is_copy(partition)
        decompressed_before = budget.decompressed_bytes
        try:
            if checked is not None:
                replica, outcome = checked
                if replica is not partition:
                    # The topic was deleted and created again meanwhile.
                    return _refused(data, ErrorCode.NOT_LEADER_OR_FOLLOWER)
                if isinstance(outcome, AppendError):
                    return _explain(partition, data, outcome)
                appended = partition.append_admitted(outcome, now_ms, version, is_copy=is_copy)
            elif (
                self._decompressed_bytes >= REQUEST_DECOMPRESSED_BYTES_MAX and batch[_ATTRIBUTES_POSITION] & CODEC_MASK
            ):
                return _refused(data, ErrorCode.INVALID_RECORD, _TOO_MUCH)
            elif is_copy:
                admitted = partition.log.rules.admit_copy(batch, budget)
                appended = partition.append_admitted(admitted, now_ms, version, is_copy=True)
            else:
                budget.spend(len(batch))
                appended = partition.append(batch, now_ms, transaction_version=version, budget=budget)
        except (AppendError, StorageError) as error:
            self._decompressed_bytes += budget.decompressed_bytes - decompressed_before
            return _explain(partition, data, error)
        self._decompressed_bytes += budget.decompressed_bytes - decompressed_before
        partition_log = partition.log
        if request.acks:
            is_replicated = request.acks == ALL_REPLICAS
            end_offset = partition_log.end_offset
            if (partition_log.high_watermark if is_replicated else partition_log.acknowledged_end) < end_offset:
                self._waits.append(_Wait(len(self._results), partition, end_offset, partition.leader_epoch))
        first, _, append_time_ms, _ = appended
        return PartitionResult(
            data.topic, data.topic_id, data.partition, 0, first, append_time_ms, partition_log.start_offset
        )

    def _finish(self) -> None:
        """Respond, as soon as the batches are as safe as the producer asks."""
        context, answer, request, results = self._context, self._answer, self._request, self._results
        connection, data, version = answer.connection, self._data, self._version
        has_errors = False
        for each, result in zip(request.partitions, results, strict=True):
            if result.error_code:
                has_errors = True
                context.request_times[PRODUCE].failed(result.error_code)
                context.traffic.refused(_topic(context, each), result.error_code, len(each.batch or b""))
        if connection.learns_patterns and not has_errors:
            # Only then may the next request of this kind skip the checks above.
            found = produce_codec.find_pattern(data, request, version)
            if found is not None:
                position, pattern = found
                named = pattern._replace(topic=_topic(context, request.partitions[0]))
                connection.remember_pattern(data, position, named)
        throttle_ms = 0
        if context.throttling.is_active:
            throttle_ms = context.throttling.charge(
                PRODUCED_BYTES, connection.principal, connection.client_id, len(data)
            )
        if request.acks == 0:
            if has_errors:
                # Without a response, only the end of the connection shows the producer that its records are lost.
                connection.close()
            answer.send((), throttle_ms)
        elif self._waits:
            _DelayedResponse(
                context.loop,
                answer,
                self._head,
                version,
                results,
                self._waits,
                request.acks,
                request.timeout_ms,
                throttle_ms,
            )
        else:
            _send(answer, self._head, version, results, throttle_ms)


def produce_run(
    context: ProduceContext, connection: Connection, data: memoryview, position: int, end: int
) -> tuple[int, bytes | None]:
    """Answer requests like earlier ones, as long as each can be answered at once and no client is limited.

    Returns the position of the first other request, and the responses. Only the compiled module does anything here:
    in Python, one request after the other is as fast.
    """
    if _produce is None or context.authorizer is not None or context.throttling.is_active:
        return position, None
    quick = context.request_times.quick_produces
    begun_ns = quick.begin()
    position, responses, count = _produce(
        context.replicas.topics,
        connection.patterns,
        connection.pattern_ends,
        data,
        position,
        end,
        context.batch_work.budget,
    )
    if count:
        quick.requests += count
        if begun_ns:
            # A client uses one version.
            quick.measured(begun_ns, next(iter(connection.patterns.values())).version)
    return position, responses


def produce_again(
    context: ProduceContext, connection: Connection, data: memoryview, start: int, end: int
) -> bytes | PendingResponse | None:
    """Handle the request in ``data[start:end]`` if the connection has sent one like it.

    Returns the response, or the answer that waits for other replicas or the disk. Returns None if the request has to be
    decoded; then nothing was written.
    """
    if context.throttling.is_active:
        return None
    for length in connection.pattern_ends:
        position = start + length
        pattern = connection.patterns.get(bytes(data[start + PATTERN_START : position]))
        if pattern is not None:
            break
    else:
        return None
    if _VERSION.unpack_from(data, start + 2)[0] != pattern.version:
        return None
    authorizer = context.authorizer
    if authorizer is not None and (
        authorizer.logs_everything
        or not authorizer.allows(connection, Operation.WRITE, ResourceType.TOPIC, pattern.topic)
    ):
        return None
    batch = pattern.find_batch(data, position, end)
    partition = context.replicas.find(pattern.topic, pattern.partition)
    if batch is None or partition is None or not partition.accepts(pattern.acks):
        return None
    if _is_transactional(batch):
        # A request with a pattern has no transactional id.
        return None
    if pattern.version >= produce_codec.TOPIC_IDS and partition.topic_id != pattern.topic_id:
        # There is a new topic with the old name.
        return None
    quick = context.request_times.quick_produces
    begun_ns = quick.begin()
    correlation_id = bytes(data[start + 4 : start + 8])
    try:
        first, _, append_time_ms, _ = partition.append(batch, context.clock.wall_ms(), budget=context.batch_work.budget)
    except OverBudgetError:
        return None
    except AppendError as error:
        if error.code != ErrorCode.KAFKA_STORAGE_ERROR:
            # The answer depends on more than the pattern.
            return None
        context.traffic.refused(pattern.topic, error.code, len(batch))
        context.request_times[PRODUCE].failed(error.code)
        quick.requests += 1
        return _refuse_again(pattern, correlation_id, error.code)
    partition_log = partition.log
    response = pattern.build_response(correlation_id, first, append_time_ms, partition_log.start_offset)
    is_replicated = pattern.acks == ALL_REPLICAS
    end_offset = partition_log.end_offset
    if (partition_log.high_watermark if is_replicated else partition_log.acknowledged_end) >= end_offset:
        quick.requests += 1
        if begun_ns:
            quick.measured(begun_ns, pattern.version)
        return response
    answer = PendingResponse(connection, is_produce=True)
    times = context.request_times[PRODUCE]
    times.count(pattern.version)
    answer.times = times
    answer.begun_ns = answer.handled_ns = time.perf_counter_ns()
    wait = partition.when_replicated if is_replicated else partition.when_written
    wait(end_offset, _LateResponse(context.loop, answer, pattern, correlation_id, response))
    return answer


def _refuse_again(pattern: Pattern, correlation_id: bytes, code: ErrorCode) -> bytes:
    """The response to a request with a known pattern that has an error."""
    refused = PartitionResult(pattern.topic, pattern.topic_id, pattern.partition, code)
    return bytes(_encode(pattern.response_head(correlation_id), pattern.version, [refused]))


class _LateResponse:
    """Sends the response to a request with a known pattern when it is called. It must not be called at once."""

    __slots__ = ("_answer", "_correlation_id", "_pattern", "_response", "_timer")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        answer: PendingResponse,
        pattern: Pattern,
        correlation_id: bytes,
        response: bytes,
    ) -> None:
        self._answer = answer
        self._pattern = pattern
        self._correlation_id = correlation_id
        self._response = response
        self._timer = loop.call_later(max(pattern.timeout_ms, 0) / 1000, self, ErrorCode.REQUEST_TIMED_OUT)

    def __call__(self, code: ErrorCode) -> None:
        if self._answer.parts is not None:
            return
        self._timer.cancel()
        response = _refuse_again(self._pattern, self._correlation_id, code) if code else self._response
        self._answer.send((response,))


def _send(
    answer: PendingResponse, head: bytes, version: int, results: list[PartitionResult], throttle_ms: int = 0
) -> None:
    answer.send((_encode(head, version, results, throttle_ms),), throttle_ms)


def _encode(head: bytes, version: int, results: list[PartitionResult], throttle_ms: int = 0) -> bytearray:
    out = bytearray(4)
    out += head
    produce_codec.write_response(out, results, throttle_ms, version)
    _SIZE.pack_into(out, 0, len(out) - 4)
    return out


def _refused(data: PartitionData, code: ErrorCode, message: str | None = None) -> PartitionResult:
    return PartitionResult(data.topic, data.topic_id, data.partition, code, message=message)


def _is_corrupt(batch: memoryview) -> bool:
    """Whether the length or the version of a batch is impossible in any format."""
    if len(batch) < LENGTH_END:
        return False
    is_newer = len(batch) > _MAGIC_POSITION and batch[_MAGIC_POSITION] > MAGIC
    return is_newer or _SIZE.unpack_from(batch, 8)[0] < _LEAST_LENGTH


def _check_format(batch: memoryview | None, version: int) -> ErrorCode:
    """Whether a request has exactly one batch for a partition, of a format that its version allows."""
    if not batch or len(batch) < HEADER_BYTES:
        return ErrorCode.INVALID_RECORD
    (length,) = _SIZE.unpack_from(batch, 8)
    if batch[_MAGIC_POSITION] != MAGIC or LENGTH_END + length > len(batch):
        return ErrorCode.INVALID_RECORD
    if version < _ZSTD_SINCE and batch[_ATTRIBUTES_POSITION] & CODEC_MASK == Codec.ZSTD:
        return ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    return ErrorCode.NONE if LENGTH_END + length == len(batch) else ErrorCode.INVALID_RECORD


def _explain(partition: Partition, data: PartitionData, error: AppendError | StorageError) -> PartitionResult:
    """The result for a batch that could not be appended."""
    if isinstance(error, StorageError):
        log.warning("cannot write to %r: %s", partition, error)
        return _refused(data, ErrorCode.KAFKA_STORAGE_ERROR)
    return PartitionResult(
        data.topic,
        data.topic_id,
        data.partition,
        error.code,
        log_start_offset=-1 if error.code in _ERRORS_WITHOUT_START else partition.log.start_offset,
        message=error.message,
        record_errors=error.record_errors,
    )


class _Wait(NamedTuple):
    """A result that the producer must not get before the partition is replicated, or written, up to an offset."""

    position: int
    """The place of the result in the response."""
    partition: Partition
    end_offset: int
    leader_epoch: int
    """The epoch in which the batch was appended."""


class _DelayedResponse:
    """Waits until the batches of a request are as safe as the producer asks."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        answer: PendingResponse,
        head: bytes,
        version: int,
        results: list[PartitionResult],
        waits: list[_Wait],
        acks: int,
        timeout_ms: int,
        throttle_ms: int = 0,
    ) -> None:
        self._answer = answer
        self._head = head
        self._version = version
        self._results = results
        self._throttle_ms = throttle_ms
        self._missing = {index for index, _, _, _ in waits}
        self._timer = loop.call_later(max(timeout_ms, 0) / 1000, self._time_out)
        for index, partition, end_offset, leader_epoch in waits:
            if not partition.is_leader or partition.leader_epoch != leader_epoch:
                # The request has taken several turns, and another leader may have replaced the batch meanwhile.
                self._acknowledged(index, ErrorCode.NOT_LEADER_OR_FOLLOWER)
                continue
            wait = partition.when_replicated if acks == ALL_REPLICAS else partition.when_written
            wait(end_offset, functools.partial(self._acknowledged, index))

    def _acknowledged(self, index: int, code: ErrorCode) -> None:
        if index not in self._missing:
            return
        self._missing.remove(index)
        if code:
            self._fail(index, code)
        if not self._missing:
            self._timer.cancel()
            _send(self._answer, self._head, self._version, self._results, self._throttle_ms)

    def _time_out(self) -> None:
        for index in self._missing:
            self._fail(index, ErrorCode.REQUEST_TIMED_OUT)
        self._missing.clear()
        _send(self._answer, self._head, self._version, self._results, self._throttle_ms)

    def _fail(self, index: int, code: ErrorCode) -> None:
        result = self._results[index]
        self._results[index] = PartitionResult(result.topic, result.topic_id, result.partition, code)


if NATIVE is not None:
    NATIVE.use_partition_classes(Partition, PartitionLog, Producers)
_produce: Final[Callable[..., tuple[int, bytes, int]] | None] = None if NATIVE is None else NATIVE.produce
"""See ``native/produce.c``."""
