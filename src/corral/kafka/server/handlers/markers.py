"""The end of transactions in the partitions that this broker leads, and the producers that write to them."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.kafka.log.errors import AppendError
from corral.kafka.log.partition_log import Origin
from corral.kafka.metadata.internal_topics import OFFSETS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import (
    DescribeProducersPartitionResponse,
    DescribeProducersProducerState,
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeProducersTopicResponse,
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from corral.kafka.server.marker_batches import marker_batch
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from corral.kafka.groups.coordinator import GroupCoordinator
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.replication.replicas import Replicas
    from corral.kafka.server.produce.transaction_admission import TransactionAdmission
    from corral.kafka.server.requests.request import Request
    from corral.system.clock import Clock

log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class MarkerHandlers:
    """WriteTxnMarkers (KIP-98) and DescribeProducers (KIP-664)."""

    clock: Clock
    groups: GroupCoordinator
    metadata: MetadataCache
    replicas: Replicas
    transaction_admission: TransactionAdmission

    def write_markers(self, message: WriteTxnMarkersRequest, reply: Callable[[WriteTxnMarkersResponse], None]) -> None:
        """Append markers to partitions, and answer when all are replicated."""
        response = WriteTxnMarkersResponse()
        missing = 1

        def written() -> None:
            nonlocal missing
            missing -= 1
            if not missing:
                reply(response)

        for marker in message.markers:
            result = WritableTxnMarkerResult(producer_id=marker.producer_id)
            response.markers.append(result)
            now_ms = self.clock.wall_ms()
            batch = marker_batch(marker, now_ms)
            for topic in marker.topics:
                partitions = [
                    WritableTxnMarkerPartitionResult(partition_index=each) for each in topic.partition_indexes
                ]
                result.topics.append(WritableTxnMarkerTopicResult(name=topic.name, partitions=partitions))
                for partition in partitions:
                    missing += 1
                    self._write(marker, batch.copy(), now_ms, topic.name, partition, written)
        written()

    def _write(
        self,
        marker: WritableTxnMarker,
        batch: bytearray,
        now_ms: int,
        topic: str,
        result: WritableTxnMarkerPartitionResult,
        written: Callable[[], None],
    ) -> None:
        index = result.partition_index

        def finish(code: ErrorCode) -> None:
            result.error_code = code
            if not code and topic == OFFSETS:
                self.groups.complete_transaction(index, marker.producer_id, is_committed=marker.transaction_result)
            written()

        partition = self.replicas.find(topic, index)
        if partition is None or not partition.is_leader:
            is_known = self.metadata.partition(topic, index) is not None
            finish(ErrorCode.NOT_LEADER_OR_FOLLOWER if is_known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            return
        if not partition.has_enough_replicas:
            finish(ErrorCode.NOT_ENOUGH_REPLICAS)
            return
        try:
            appended = partition.append(
                batch, now_ms, Origin.COORDINATOR, transaction_version=marker.transaction_version
            )
        except AppendError as error:
            log.info("%r refused the end of a transaction of producer %d: %s", partition, marker.producer_id, error)
            finish(error.code)
        except StorageError as error:
            log.warning("cannot write the end of a transaction to %r: %s", partition, error)
            finish(ErrorCode.KAFKA_STORAGE_ERROR)
        else:
            self.transaction_admission.transaction_ended((topic, index), marker.producer_id)
            partition.when_replicated(appended.last_offset + 1, finish)

    def write_txn_markers(self, request: Request) -> None:
        """A transaction coordinator on another broker tells how transactions ended."""
        assert isinstance(request.message, WriteTxnMarkersRequest)
        self.write_markers(request.message, request.reply)

    def describe_producers(self, request: Request) -> None:
        """The producers that partitions know."""
        message = request.message
        assert isinstance(message, DescribeProducersRequest)
        request.reply(
            DescribeProducersResponse(
                topics=[
                    DescribeProducersTopicResponse(
                        name=topic.name,
                        partitions=[self._describe(topic.name, index) for index in topic.partition_indexes],
                    )
                    for topic in message.topics
                ]
            )
        )

    def _describe(self, topic: str, index: int) -> DescribeProducersPartitionResponse:
        partition = self.replicas.find(topic, index)
        if partition is None or not partition.is_leader:
            is_known = self.metadata.partition(topic, index) is not None
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER if is_known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            return DescribeProducersPartitionResponse(partition_index=index, error_code=code)
        return DescribeProducersPartitionResponse(
            partition_index=index,
            active_producers=[
                DescribeProducersProducerState(
                    producer_id=producer_id,
                    producer_epoch=producer.epoch,
                    last_sequence=producer.last_sequence,
                    last_timestamp=producer.last_timestamp,
                    coordinator_epoch=producer.coordinator_epoch,
                    current_txn_start_offset=-1 if producer.transaction_start is None else producer.transaction_start,
                )
                for producer_id, producer in partition.log.producers
            ],
        )
