"""Requests of idempotent and transactional producers."""

from __future__ import annotations

from corral.kafka.protocol.messages.brokers import PRIVATE_TAG
from corral.kafka.protocol.messages.common import PartitionError
from corral.kafka.protocol.schema import Message, Struct, array, boolean, int8, int16, int32, int64, string, uuid


class InitProducerIdRequest(Message, key=22, versions="0-5", flexible="2+"):
    """Asks for a producer id and epoch. It ends an open transaction of the same transactional id."""

    transactional_id: str | None = string(nullable="0+")
    transaction_timeout_ms: int = int32()
    producer_id: int = int64("3+", default=-1)
    producer_epoch: int = int16("3+", default=-1)


class InitProducerIdResponse(Message, key=22, versions="0-5", flexible="2+"):
    """The producer id and epoch."""

    throttle_time_ms: int = int32(ignorable=True)
    error_code: int = int16()
    producer_id: int = int64(default=-1)
    producer_epoch: int = int16()


class AddPartitionsToTxnTopic(Struct):
    name: str = string()
    partitions: list[int] = array(int32)


class AddPartitionsToTxnTransaction(Struct):
    transactional_id: str = string()
    producer_id: int = int64()
    producer_epoch: int = int16()
    verify_only: bool = boolean()
    topics: list[AddPartitionsToTxnTopic] = array(AddPartitionsToTxnTopic)


class AddPartitionsToTxnRequest(Message, key=24, versions="0-5", flexible="3+"):
    """Adds partitions to transactions, or asks whether they are part of them."""

    transactions: list[AddPartitionsToTxnTransaction] = array(AddPartitionsToTxnTransaction, "4+")
    v3_and_below_transactional_id: str = string("0-3")
    v3_and_below_producer_id: int = int64("0-3")
    v3_and_below_producer_epoch: int = int16("0-3")
    v3_and_below_topics: list[AddPartitionsToTxnTopic] = array(AddPartitionsToTxnTopic, "0-3")


class AddPartitionsToTxnPartitionResult(Struct):
    partition_index: int = int32()
    partition_error_code: int = int16()


class AddPartitionsToTxnTopicResult(Struct):
    name: str = string()
    results_by_partition: list[AddPartitionsToTxnPartitionResult] = array(AddPartitionsToTxnPartitionResult)


class AddPartitionsToTxnResult(Struct):
    transactional_id: str = string()
    topic_results: list[AddPartitionsToTxnTopicResult] = array(AddPartitionsToTxnTopicResult)


class AddPartitionsToTxnResponse(Message, key=24, versions="0-5", flexible="3+"):
    """The result for each partition."""

    throttle_time_ms: int = int32()
    error_code: int = int16("4+", ignorable=True)
    results_by_transaction: list[AddPartitionsToTxnResult] = array(AddPartitionsToTxnResult, "4+")
    results_by_topic_v3_and_below: list[AddPartitionsToTxnTopicResult] = array(AddPartitionsToTxnTopicResult, "0-3")


class AddOffsetsToTxnRequest(Message, key=25, versions="0-4", flexible="3+"):
    """Adds the committed offsets of a group to a transaction."""

    transactional_id: str = string()
    producer_id: int = int64()
    producer_epoch: int = int16()
    group_id: str = string()


class AddOffsetsToTxnResponse(Message, key=25, versions="0-4", flexible="3+"):
    """Whether they were added."""

    throttle_time_ms: int = int32()
    error_code: int = int16()


class EndTxnRequest(Message, key=26, versions="0-5", flexible="3+"):
    """Commits or aborts a transaction."""

    transactional_id: str = string()
    producer_id: int = int64()
    producer_epoch: int = int16()
    committed: bool = boolean()


class EndTxnResponse(Message, key=26, versions="0-5", flexible="3+"):
    """The result and, from version 5 on, producer id and epoch for the next transaction."""

    throttle_time_ms: int = int32()
    error_code: int = int16()
    producer_id: int = int64("5+", default=-1, ignorable=True)
    producer_epoch: int = int16("5+", default=-1, ignorable=True)


class WritableTxnMarkerTopic(Struct):
    name: str = string()
    partition_indexes: list[int] = array(int32)


class WritableTxnMarker(Struct):
    producer_id: int = int64()
    producer_epoch: int = int16()
    transaction_result: bool = boolean()
    topics: list[WritableTxnMarkerTopic] = array(WritableTxnMarkerTopic)
    coordinator_epoch: int = int32()
    transaction_version: int = int8("2+", ignorable=True)


class WriteTxnMarkersRequest(Message, key=27, versions="0-2", flexible="1+"):
    """Tells partitions that a transaction has ended. The transaction coordinator sends it."""

    markers: list[WritableTxnMarker] = array(WritableTxnMarker)


class WritableTxnMarkerTopicResult(Struct):
    name: str = string()
    partitions: list[PartitionError] = array(PartitionError)


class WritableTxnMarkerResult(Struct):
    producer_id: int = int64()
    topics: list[WritableTxnMarkerTopicResult] = array(WritableTxnMarkerTopicResult)


class WriteTxnMarkersResponse(Message, key=27, versions="0-2", flexible="1+"):
    """The result for each partition."""

    markers: list[WritableTxnMarkerResult] = array(WritableTxnMarkerResult)


class TxnOffsetCommitRequestPartition(Struct):
    partition_index: int = int32()
    committed_offset: int = int64()
    committed_leader_epoch: int = int32("2+", default=-1, ignorable=True)
    committed_metadata: str | None = string(nullable="0+")


class TxnOffsetCommitRequestTopic(Struct):
    name: str = string("0-5", ignorable=True)
    topic_id: bytes = uuid("6+", ignorable=True)
    partitions: list[TxnOffsetCommitRequestPartition] = array(TxnOffsetCommitRequestPartition)


class TxnOffsetCommitRequest(Message, key=28, versions="0-6", flexible="3+"):
    """Stores how far a group has read, as a part of a transaction."""

    transactional_id: str = string()
    group_id: str = string()
    producer_id: int = int64()
    producer_epoch: int = int16()
    generation_id_or_member_epoch: int = int32("3+", default=-1)
    member_id: str = string("3+")
    group_instance_id: str | None = string("3+", nullable="0+", default=None)
    topics: list[TxnOffsetCommitRequestTopic] = array(TxnOffsetCommitRequestTopic)


class TxnOffsetCommitResponseTopic(Struct):
    name: str = string("0-5", ignorable=True)
    topic_id: bytes = uuid("6+", ignorable=True)
    partitions: list[PartitionError] = array(PartitionError)


class TxnOffsetCommitResponse(Message, key=28, versions="0-6", flexible="3+"):
    """The result for each partition."""

    throttle_time_ms: int = int32()
    topics: list[TxnOffsetCommitResponseTopic] = array(TxnOffsetCommitResponseTopic)


class DescribeProducersTopicRequest(Struct):
    name: str = string()
    partition_indexes: list[int] = array(int32)


class DescribeProducersRequest(Message, key=61, versions="0", flexible="0+"):
    """Asks which producers write to partitions."""

    topics: list[DescribeProducersTopicRequest] = array(DescribeProducersTopicRequest)


class DescribeProducersProducerState(Struct):
    producer_id: int = int64()
    producer_epoch: int = int32()
    last_sequence: int = int32(default=-1)
    last_timestamp: int = int64(default=-1)
    coordinator_epoch: int = int32()
    current_txn_start_offset: int = int64(default=-1)


class DescribeProducersPartitionResponse(Struct):
    partition_index: int = int32()
    error_code: int = int16()
    error_message: str | None = string(nullable="0+", default=None)
    active_producers: list[DescribeProducersProducerState] = array(DescribeProducersProducerState)


class DescribeProducersTopicResponse(Struct):
    name: str = string()
    partitions: list[DescribeProducersPartitionResponse] = array(DescribeProducersPartitionResponse)


class DescribeProducersResponse(Message, key=61, versions="0", flexible="0+"):
    """The active producers of each partition."""

    throttle_time_ms: int = int32()
    topics: list[DescribeProducersTopicResponse] = array(DescribeProducersTopicResponse)


class DescribeTransactionsRequest(Message, key=65, versions="0", flexible="0+"):
    """Asks for the state of transactions."""

    transactional_ids: list[str] = array(string)
    is_from_broker: bool = boolean(tag=PRIVATE_TAG, tagged="0+")
    """ClusterAction then stands for Describe on all transactional ids and topics."""


class DescribeTransactionsTopicData(Struct):
    topic: str = string()
    partitions: list[int] = array(int32)


class DescribeTransactionsTransactionState(Struct):
    error_code: int = int16()
    transactional_id: str = string()
    transaction_state: str = string()
    transaction_timeout_ms: int = int32()
    transaction_start_time_ms: int = int64()
    producer_id: int = int64()
    producer_epoch: int = int16()
    topics: list[DescribeTransactionsTopicData] = array(DescribeTransactionsTopicData)

    def is_going_to_end(self, partition: tuple[str, int], producer_epoch: int) -> bool:
        """Whether the coordinator still has to send the marker for a partition's open transaction of an epoch."""
        # The end of a transaction may raise the epoch by one.
        is_ending = self.transaction_state.startswith("Prepare")
        return (
            (is_ending or self.transaction_state == "Ongoing")
            and 0 <= self.producer_epoch - producer_epoch <= is_ending
            and any(each.topic == partition[0] and partition[1] in each.partitions for each in self.topics)
        )


class DescribeTransactionsResponse(Message, key=65, versions="0", flexible="0+"):
    """The state of each transaction."""

    throttle_time_ms: int = int32()
    transaction_states: list[DescribeTransactionsTransactionState] = array(DescribeTransactionsTransactionState)


class ListTransactionsRequest(Message, key=66, versions="0-2", flexible="0+"):
    """Asks which transactions a broker coordinates."""

    state_filters: list[str] = array(string)
    producer_id_filters: list[int] = array(int64)
    duration_filter: int = int64("1+", default=-1)
    transactional_id_pattern: str | None = string("2+", nullable="0+", default=None)
    lists_undecided: bool = boolean(tag=PRIVATE_TAG, tagged="0+")
    """Corral then lists the hanging transactions that an operator has to end, in the partitions that it leads."""
    is_from_broker: bool = boolean(tag=PRIVATE_TAG + 1, tagged="0+")
    """ClusterAction then stands for Describe on all transactional ids and topics."""


class UndecidedTransaction(Struct):
    topic: str = string()
    partition_index: int = int32()
    start_offset: int = int64()
    producer_id: int = int64()
    reason: str = string()


class ListTransactionsTransactionState(Struct):
    transactional_id: str = string()
    producer_id: int = int64()
    transaction_state: str = string()


class ListTransactionsResponse(Message, key=66, versions="0-2", flexible="0+"):
    """The transactions that the broker coordinates."""

    throttle_time_ms: int = int32()
    error_code: int = int16()
    unknown_state_filters: list[str] = array(string)
    transaction_states: list[ListTransactionsTransactionState] = array(ListTransactionsTransactionState)
    undecided: list[UndecidedTransaction] = array(UndecidedTransaction, tag=PRIVATE_TAG, tagged="0+")
    hides_producers: bool = boolean(tag=PRIVATE_TAG + 1, tagged="0+")
    """Whether ACLs have taken one of the request's producers out of the list. Only Corral says so."""
