"""The transaction coordinator, connected to the rest of its broker."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING

from corral.kafka.metadata.internal_topics import TRANSACTIONS
from corral.kafka.metadata.producer_ids import ProducerIds, highest_id
from corral.kafka.protocol.messages.transactions import (
    WritableTxnMarker,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from corral.kafka.replication.journal import JournalLoader, TopicJournal
from corral.kafka.server.deleted_topics import DeletedTopics
from corral.kafka.server.gathered_requests import GatheredRequests
from corral.kafka.server.handlers.markers import write_markers
from corral.kafka.server.produce.transaction_admission import TransactionAdmission
from corral.kafka.server.timer import Timer
from corral.kafka.transactions.coordinator import TransactionCoordinator, TransactionSettings
from corral.kafka.transactions.markers import MarkerSender
from corral.system.timers import Timers

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker


def start_transactions(broker: Broker, settings: TransactionSettings) -> ExitStack:
    """Give a broker its coordinator. What is returned must be closed with the broker."""
    metadata = broker.metadata
    markers: GatheredRequests[WritableTxnMarker] = GatheredRequests(
        broker.links.new, lambda markers: WriteTxnMarkersRequest(markers=list(markers))
    )
    metadata.on_update(lambda: markers.keep_only(metadata.is_alive))

    deleted = DeletedTopics(broker.member.zookeeper)

    def leader_of(topic: str, partition: int) -> int | None:
        state = metadata.partition(topic, partition)
        if state is None:
            return None if topic in deleted else -1
        deleted.announced(topic)
        return max(state.leader, -1)

    def send(broker_id: int, marker: WritableTxnMarker, done: Callable[[WriteTxnMarkersResponse | None], None]) -> None:
        if broker_id == broker.node_id:
            write_markers(broker, WriteTxnMarkersRequest(markers=[marker]), done)
        else:
            markers.send(
                broker_id,
                marker.producer_id,
                marker,
                lambda answer: done(answer if isinstance(answer, WriteTxnMarkersResponse) else None),
            )

    timers = Timers()
    timer = Timer(timers, broker.clock)
    timers.on_earlier_deadline = timer.update
    used_id = highest_id(producer_id for _, opened in broker.logs for producer_id, _ in opened.producers)
    broker.producer_ids = ProducerIds(broker.member.zookeeper, broker.node_id, used_id)
    broker.transactions = TransactionCoordinator(
        settings,
        TopicJournal(TRANSACTIONS, broker.replicas, broker.clock),
        broker.producer_ids,
        MarkerSender(leader_of, send, timers),
        lambda: metadata.partition_count(TRANSACTIONS),
        timers,
        broker.clock.wall_ms,
    )
    JournalLoader(TRANSACTIONS, broker.replicas, broker.transactions, broker.loop.call_soon, broker.clock)
    broker.transaction_admission = TransactionAdmission(broker)
    end = ExitStack()
    end.callback(timer.stop)
    end.callback(markers.close)
    end.callback(deleted.close)
    end.callback(broker.transaction_admission.close)
    return end
