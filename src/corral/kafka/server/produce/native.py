"""Lets ``native/produce.c`` handle Produce requests, and finishes in Python what it leaves."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.log.errors import AppendError
from corral.kafka.metadata.internal_topics import INTERNAL_TOPICS
from corral.kafka.records.budget import OverBudgetError
from corral.kafka.server.metrics.requests import PRODUCE
from corral.kafka.server.produce.acknowledgement import Unacknowledged, Wait, respond
from corral.kafka.server.produce.codec import FLEXIBLE
from corral.kafka.server.produce.handler import Produce
from corral.kafka.server.produce.transaction_admission import transaction_version
from corral.kafka.server.requests.request_quota import charge_handling_time
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from corral.kafka.log.results import Appended
    from corral.kafka.records.budget import Budget
    from corral.kafka.replication.partition import Partition
    from corral.kafka.server.network.connection import Connection
    from corral.kafka.server.produce.context import ProduceContext


class Unfinished(NamedTuple):
    """A request of which C has appended only the first batches."""

    body_position: int
    appended: list[tuple[int, int, int]]
    """First offset, append time and log start offset for each of them."""
    waits: list[Wait]
    refusal: tuple[Partition, AppendError | StorageError] | None
    """Set if the log has refused the next batch."""


def produce_run(context: ProduceContext, connection: Connection, data: memoryview, position: int, end: int) -> int:
    """Handle the Produce requests that follow each other in ``data[position:end]``, with their size fields.

    Returns the position of the first request that is left to the dispatcher: ``position`` if nothing was done.
    """
    if _native is None:
        return position
    begun_ns = time.perf_counter_ns()
    position, responses, count, version, rest = _native.produce(
        context, connection, data, position, end, connection.request_bytes_max
    )
    if not count and rest is None:
        return position
    times = context.request_times[PRODUCE]
    if count:
        connection.respond(responses)
        times.completed(version, count, time.perf_counter_ns() - begun_ns)
    if rest is not None:
        answer = connection.expect_response(is_produce=True)
        answer.times, answer.begun_ns = times, begun_ns
        times.count(version)
        if isinstance(rest, Unacknowledged):
            respond(context.loop, answer, version, rest)
        else:
            start = position + 4
            position = start + int.from_bytes(data[position:start])
            head = bytes(data[start + 4 : start + 8]) + (b"\0" if version >= FLEXIBLE else b"")
            request = Produce(context, answer, data[start:position], rest.body_position, version, head)
            request.take_over(rest.appended, rest.waits, rest.refusal)
        answer.handled_ns = time.perf_counter_ns()
    if context.throttling.is_active:
        charge_handling_time(context.throttling, connection, begun_ns)
    return position


def _append_in_python(
    partition: Partition, batch: memoryview, now_ms: int, version: int, is_transactional: bool, budget: Budget
) -> Appended | AppendError | StorageError | None:
    """For C: append a batch that needs more than it does. None if the batch has to wait for another turn."""
    protocol = transaction_version(version, is_transactional=is_transactional)
    try:
        return partition.append(batch, now_ms, transaction_version=protocol, budget=budget)
    except OverBudgetError:
        return None
    except (AppendError, StorageError) as error:
        # The traceback would keep the decompressed records.
        error.__context__ = None
        return error.with_traceback(None)


_native: Final = NATIVE
if _native is not None:
    _native.use_broker_objects(
        INTERNAL_TOPICS=INTERNAL_TOPICS,
        Unacknowledged=Unacknowledged,
        Unfinished=Unfinished,
        append_in_python=_append_in_python,
    )
