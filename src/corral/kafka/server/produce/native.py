"""Lets ``native/broker/produce.c`` handle Produce requests, and finishes in Python what it leaves."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from corral.kafka.log.errors import AppendError
from corral.kafka.metadata.internal_topics import INTERNAL_TOPICS
from corral.kafka.records.batch import BatchHeader
from corral.kafka.records.budget import OverBudgetError
from corral.kafka.server.network.connection import never_produce
from corral.kafka.server.produce.acknowledgement import Unacknowledged, respond
from corral.kafka.server.produce.codec import FLEXIBLE
from corral.kafka.server.produce.handler import PARTITION_NS, Produce, Unfinished
from corral.kafka.server.produce.transaction_admission import transaction_version
from corral.system.errors import StorageError
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from corral.kafka.log.results import Appended
    from corral.kafka.records.budget import Budget
    from corral.kafka.replication.partition import Partition
    from corral.kafka.server.network.connection import PendingResponse, ProduceRun
    from corral.kafka.server.produce.context import ProduceContext


def bind_produce_run(context: ProduceContext) -> ProduceRun:
    """See :attr:`~corral.kafka.server.network.connection.Service.produce_run`."""
    return never_produce if _native is None else partial(_native.produce, context)


def _finish(
    context: ProduceContext, answer: PendingResponse, data: memoryview, version: int, rest: Unacknowledged | Unfinished
) -> None:
    """For C: do what is left of the request in ``data``."""
    if isinstance(rest, Unacknowledged):
        respond(context.timeouts, answer, version, rest)
        return
    head = bytes(data[4:8]) + (b"\0" if version >= FLEXIBLE else b"")
    request = Produce(context, answer, data, rest.body_position, version, head)
    request.take_over(rest)
    request.advance()


def _append_in_python(
    partition: Partition, batch: memoryview, now_ms: int, version: int, is_transactional: bool, budget: Budget
) -> Appended | AppendError | StorageError | None:
    """For C: append a batch that needs more than it does. None leaves it to :class:`Produce`.

    That is for a batch that needs another turn or a thread, or that may follow a refused batch.
    """
    if partition.log.rules.is_heavy(batch) or partition.log.producers.leaves_gap(BatchHeader.at(batch)):
        return None
    protocol = transaction_version(version, is_transactional=is_transactional)
    try:
        budget.spend(PARTITION_NS)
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
        finish_produce=_finish,
    )
