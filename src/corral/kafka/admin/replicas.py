"""Reassign replicas (KIP-455) and elect leaders (KIP-460)."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.admin.results import broker_timeout_ms, outcome, scatter, to_controller
from corral.kafka.client.errors import check
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.topics import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ElectLeadersTopicPartitions,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from corral.kafka.protocol.partitions import TopicPartition, by_topic
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection
    from corral.kafka.client.errors import ClientError


class Reassignment(NamedTuple):
    """The replicas of a partition while they are moved."""

    replicas: Sequence[int]
    """The original replicas together with those that are added."""
    adding: Sequence[int]
    removing: Sequence[int] = ()

    @property
    def original(self) -> list[int]:
        return [replica for replica in self.replicas if replica not in self.adding]

    @property
    def target(self) -> tuple[int, ...]:
        return tuple(replica for replica in self.replicas if replica not in self.removing)

    @classmethod
    def between(cls, original: Sequence[int], target: Sequence[int]) -> Reassignment:
        removing = [replica for replica in original if replica not in target]
        return cls([*target, *removing], [replica for replica in target if replica not in original], removing)


async def list_reassignments(client: KafkaClient) -> dict[TopicPartition, Reassignment]:
    """The reassignments in progress."""
    request = ListPartitionReassignmentsRequest(timeout_ms=broker_timeout_ms(client))
    return {
        TopicPartition(topic.name, row.partition_index): Reassignment(
            row.replicas, row.adding_replicas, row.removing_replicas
        )
        for topic in (await client.request_controller(request, ListPartitionReassignmentsResponse)).topics
        for row in topic.partitions
    }


async def alter_reassignments(
    client: KafkaClient, plan: Mapping[TopicPartition, Sequence[int] | None], *, keeps_copies: bool = False
) -> Results[TopicPartition, None]:
    """Begin to move partitions to other replicas. None cancels a reassignment.

    ``keeps_copies``: a controller that knows KIP-860 refuses another number of replicas.
    """

    async def send(
        connection: BrokerConnection, batch: list[TopicPartition]
    ) -> dict[TopicPartition, ClientError | None]:
        topics: dict[str, ReassignableTopic] = {}
        for partition in batch:
            replicas = plan[partition]
            topics.setdefault(partition.topic, ReassignableTopic(name=partition.topic)).partitions.append(
                ReassignablePartition(
                    partition_index=partition.partition, replicas=None if replicas is None else list(replicas)
                )
            )
        request = AlterPartitionReassignmentsRequest(timeout_ms=broker_timeout_ms(client), topics=list(topics.values()))
        if connection.version(AlterPartitionReassignmentsRequest) >= 1:
            request.allow_replication_factor_change = not keeps_copies
        response = await connection.request(request, AlterPartitionReassignmentsResponse)
        check(response.error_code, response.error_message)
        return {
            TopicPartition(topic.name, row.partition_index): outcome(None, row.error_code, row.error_message)
            for topic in response.responses
            for row in topic.partitions
        }

    return await scatter(client, plan, to_controller(client), send, weigh=lambda _: 1)


async def elect_leaders(
    client: KafkaClient, partitions: Iterable[TopicPartition], *, unclean: bool = False
) -> Results[TopicPartition, bool]:
    """Elect the preferred replicas, or any replica of partitions without a leader. False: no election was needed."""

    async def send(
        connection: BrokerConnection, batch: list[TopicPartition]
    ) -> dict[TopicPartition, bool | ClientError]:
        topics = [ElectLeadersTopicPartitions(topic=name, partitions=rows) for name, rows in by_topic(batch).items()]
        request = ElectLeadersRequest(
            election_type=int(unclean), topic_partitions=topics, timeout_ms=broker_timeout_ms(client)
        )
        response = await connection.request(request, ElectLeadersResponse)
        check(response.error_code)
        return {
            TopicPartition(topic.topic, row.partition_id): row.error_code != ErrorCode.ELECTION_NOT_NEEDED
            and outcome(True, row.error_code, row.error_message)
            for topic in response.replica_election_results
            for row in topic.partition_result
        }

    return await scatter(client, partitions, to_controller(client), send)


async def new_leaders(
    client: KafkaClient, before: Mapping[TopicPartition, int | None]
) -> dict[TopicPartition, int | None]:
    """The leaders after an election. A broker learns of it later than the controller, so this waits for a change."""
    backoff = client.backoff(timeouts.request_s())
    while True:
        leaders = {state.topic_partition: state.leader for state in (await describe_cluster(client)).partitions}
        if backoff.expired or all(leaders.get(partition) != leader for partition, leader in before.items()):
            return leaders
        await asyncio.sleep(backoff.next())
