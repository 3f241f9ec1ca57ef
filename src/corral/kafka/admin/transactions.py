"""Open transactions in partitions, and the end of those that hang (KIP-664)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.cluster import describe_cluster, describe_topics
from corral.kafka.admin.results import Results, outcome, scatter, to_each_broker
from corral.kafka.client.errors import UnavailableError, check
from corral.kafka.metadata.internal_topics import TRANSACTIONS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeProducersTopicRequest,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    DescribeTransactionsTransactionState,
    ListTransactionsRequest,
    ListTransactionsResponse,
    UndecidedTransaction,
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from corral.kafka.protocol.partitions import TopicPartition, by_topic

if TYPE_CHECKING:
    from collections.abc import Collection

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.client.errors import ClientError

_UNUSED_ID: Final = "__corral_any_transactional_id"
"""Only an ACL for all transactional ids is likely to cover this one."""


class PartitionTransaction(NamedTuple):
    """A transaction that has records in a partition, and no marker yet."""

    partition: TopicPartition
    start_offset: int
    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    last_timestamp: int
    """Of its newest record."""


class DescribedTransaction(NamedTuple):
    """An open transaction, with what its coordinator says about the producer."""

    transaction: PartitionTransaction
    transactional_id: str | None
    coordinator_state: str | None
    hangs: bool | None
    """None if ACLs may hide its producer from this user."""


async def open_transactions(
    client: KafkaClient, partitions: Collection[TopicPartition]
) -> Results[TopicPartition, list[PartitionTransaction]]:
    """The open transactions of partitions, oldest first."""

    async def send(
        connection: BrokerConnection, batch: list[TopicPartition]
    ) -> dict[TopicPartition, list[PartitionTransaction] | ClientError]:
        topics = [DescribeProducersTopicRequest(name=name, partition_indexes=n) for name, n in by_topic(batch).items()]
        response = await connection.request(DescribeProducersRequest(topics=topics), DescribeProducersResponse)
        found = {}
        for topic in response.topics:
            for row in topic.partitions:
                key = TopicPartition(topic.name, row.partition_index)
                transactions = [
                    PartitionTransaction(
                        key,
                        each.current_txn_start_offset,
                        each.producer_id,
                        each.producer_epoch,
                        each.coordinator_epoch,
                        each.last_timestamp,
                    )
                    for each in row.active_producers
                    if each.current_txn_start_offset >= 0
                ]
                found[key] = outcome(sorted(transactions), row.error_code, row.error_message)
        return found

    return await scatter(client, partitions, client.leaders, send)


async def _coordinator_states(
    client: KafkaClient, brokers: Collection[int], producer_ids: Collection[int]
) -> tuple[dict[int, DescribeTransactionsTransactionState], bool]:
    """The states of producers at their coordinators, and whether ACLs may hide some. Raises ClientError."""
    may_hide = False

    async def send(
        connection: BrokerConnection, batch: list[int]
    ) -> dict[int, list[DescribeTransactionsTransactionState]]:
        nonlocal may_hide
        request = ListTransactionsRequest(producer_id_filters=sorted(producer_ids))
        listed = await connection.request(request, ListTransactionsResponse)
        check(listed.error_code)
        names = [each.transactional_id for each in listed.transaction_states]
        if len(names) < len(producer_ids):
            # Apache's brokers do not say that they have filtered the list.
            probe = await connection.request(
                DescribeTransactionsRequest(transactional_ids=[_UNUSED_ID]), DescribeTransactionsResponse
            )
            codes = [each.error_code for each in probe.transaction_states]
            may_hide |= listed.hides_producers or ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED in codes
        described = await connection.request(
            DescribeTransactionsRequest(transactional_ids=names), DescribeTransactionsResponse
        )
        states = [e for e in described.transaction_states if e.error_code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND]
        for state in states:
            check(state.error_code)
        return {batch[0]: states}

    found = (await scatter(client, brokers, to_each_broker, send)).complete("list the transactions of broker {}")
    return {state.producer_id: state for states in found.values() for state in states}, may_hide


async def _check_coordinators(client: KafkaClient) -> None:
    """Raises UnavailableError if a coordinator is away. Its transactions would look as if they hung."""
    # The user may not be allowed to describe the topic.
    found, _ = (await describe_topics(client, [TRANSACTIONS])).split()
    for partition in (each for topic in found.values() for each in topic.partitions):
        if partition.leader is None:
            raise UnavailableError(
                f"{partition.topic_partition} has no leader, so it is not known which transactions hang."
                " Start the brokers of its replicas"
            )


async def undecided_transactions(
    client: KafkaClient, broker_ids: Collection[int]
) -> Results[int, list[UndecidedTransaction]]:
    """The hanging transactions whose results the leaders cannot find out. Apache's brokers list none. No retry."""

    async def send(connection: BrokerConnection, batch: list[int]) -> dict[int, list[UndecidedTransaction]]:
        # No producer has this id, so a broker that ignores the flag lists nothing.
        request = ListTransactionsRequest(producer_id_filters=[-1], lists_undecided=True)
        return {batch[0]: (await connection.request(request, ListTransactionsResponse)).undecided}

    return await scatter(client, broker_ids, to_each_broker, send, retry_s=0)


async def describe_open(
    client: KafkaClient, transactions: Collection[PartitionTransaction]
) -> list[DescribedTransaction]:
    """Ask the coordinators about open transactions. Those that end meanwhile are left out. Raises ClientError."""
    if not transactions:
        return []
    brokers = (await describe_cluster(client, with_topics=False)).brokers
    states, may_hide = await _coordinator_states(client, brokers, {each.producer_id for each in transactions})
    if any(each.producer_id not in states for each in transactions):
        await _check_coordinators(client)
    reported = (await undecided_transactions(client, brokers)).complete("list the transactions of broker {}")
    undecided = {(row.topic, row.partition_index, row.start_offset) for rows in reported.values() for row in rows}
    # A transaction that has just ended would look as if it hung.
    again = (await open_transactions(client, {each.partition for each in transactions})).complete("read {} again")
    still_open = {(each.partition, each.start_offset) for found in again.values() for each in found}
    described = []
    for each in transactions:
        state = states.get(each.producer_id)
        is_live = state is not None and state.is_going_to_end(each.partition, each.producer_epoch)
        hangs = None if state is None and may_hide else not is_live
        if (*each.partition, each.start_offset) in undecided:
            hangs = True
        if (each.partition, each.start_offset) in still_open:
            name, title = (None, None) if state is None else (state.transactional_id, state.transaction_state)
            described.append(DescribedTransaction(each, name, title, hangs))
    return described


async def end_transaction(client: KafkaClient, transaction: PartitionTransaction, *, commits: bool) -> None:
    """Write a marker to the transaction's partition, without its coordinator. Raises ClientError."""
    topic, index = transaction.partition
    marker = WritableTxnMarker(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        transaction_result=commits,
        topics=[WritableTxnMarkerTopic(name=topic, partition_indexes=[index])],
        coordinator_epoch=max(transaction.coordinator_epoch, 0),
    )

    async def send(connection: BrokerConnection, _: list[TopicPartition]) -> dict[TopicPartition, ClientError | None]:
        response = await connection.request(WriteTxnMarkersRequest(markers=[marker]), WriteTxnMarkersResponse)
        return {transaction.partition: outcome(None, response.markers[0].topics[0].partitions[0].error_code)}

    # No retry: after a lost response, a second marker could end the producer's next transaction.
    (await scatter(client, [transaction.partition], client.leaders, send, retry_s=0)).complete("write a marker to {}")
