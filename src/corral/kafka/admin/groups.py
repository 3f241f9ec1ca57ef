"""List, describe and delete groups of every type."""

from __future__ import annotations

import asyncio
import enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.admin.cluster import describe_topics
from corral.kafka.admin.results import Results, outcome, scatter, to_each_broker
from corral.kafka.client.errors import BrokerError, ClientError, UnavailableError, UnsupportedError, check
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse
from corral.kafka.protocol.messages.consumer_protocol import ConsumerProtocolAssignment
from corral.kafka.protocol.messages.groups import (
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    ListGroupsRequest,
    ListGroupsResponse,
)
from corral.kafka.protocol.messages.share_groups import ShareGroupDescribeRequest, ShareGroupDescribeResponse
from corral.kafka.protocol.messages.streams_groups import StreamsGroupDescribeRequest, StreamsGroupDescribeResponse
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.protocol.streams_partitions import partitions_by_member

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection

_OFFSETS_TOPIC: Final = "__consumer_offsets"
_OTHER_TYPE: Final = (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION)
"""What the request for one type of group returns for a group of another type, or if that type is disabled."""


class GroupType(enum.StrEnum):
    """The protocol of a group. A newer broker may have others, so a group's type is a string."""

    CLASSIC = "classic"
    CONSUMER = "consumer"
    """KIP-848."""
    STREAMS = "streams"
    """KIP-1071."""
    SHARE = "share"
    """KIP-932. It has start offsets instead of committed offsets."""


class Group(NamedTuple):
    """A group as its coordinator lists it."""

    name: str
    type: str = GroupType.CLASSIC
    state: str = ""
    """Such as ``Stable`` or ``Empty``."""
    protocol_type: str = ""
    coordinator: int | None = None

    @property
    def has_members(self) -> bool:
        return self.state.lower() not in ("empty", "dead")


class Member(NamedTuple):
    """A member of a group."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    assignment: dict[str, list[int]]
    """Partition numbers by topic."""


class GroupDescription(NamedTuple):
    """A group with its members."""

    group: Group
    assignor: str | None
    members: list[Member]

    @property
    def owners(self) -> dict[TopicPartition, list[Member]]:
        """The members that each partition is assigned to. Only a share group can have several."""
        owners: dict[TopicPartition, list[Member]] = {}
        for member in self.members:
            for topic, indexes in member.assignment.items():
                for index in indexes:
                    owners.setdefault(TopicPartition(topic, index), []).append(member)
        return owners


async def list_groups(client: KafkaClient, *, retry_s: float | None = None) -> Results[int, list[Group]]:
    """The groups of each broker. A broker that is down has an error if no other one has taken over its groups."""

    async def send(connection: BrokerConnection, batch: list[int]) -> dict[int, list[Group]]:
        response = await connection.request(ListGroupsRequest(), ListGroupsResponse)
        check(response.error_code)
        states = {row.group_id: row.group_state for row in response.groups}
        if stateless := [name for name, state in states.items() if not state]:
            # Brokers list states only since Kafka 2.6 (KIP-518).
            described = await connection.request(DescribeGroupsRequest(groups=stateless), DescribeGroupsResponse)
            states |= {row.group_id: row.group_state for row in described.groups}
        groups = [
            Group(
                row.group_id,
                row.group_type.lower() or GroupType.CLASSIC,
                states[row.group_id],
                row.protocol_type,
                batch[0],
            )
            for row in response.groups
        ]
        return {batch[0]: groups}

    backoff = client.backoff(retry_s)
    while True:
        # Each attempt asks all brokers, because the groups of one that fails move to others.
        metadata = await client.retry(lambda: client.metadata([_OFFSETS_TOPIC]))
        running = {broker.node_id for broker in metadata.brokers}
        groups, errors = (await scatter(client, sorted(running), to_each_broker, send, retry_s=0)).split()
        for topic in metadata.topics:
            for row in topic.partitions:
                if row.leader_id not in running:
                    broker_id = (row.isr_nodes or row.replica_nodes or [-1])[0]
                    errors[broker_id] = UnavailableError(f"the groups of the broker {broker_id} have no coordinator")
        if backoff.expired or not any(error.is_retriable for error in errors.values()):
            return Results({**groups, **errors})
        await asyncio.sleep(backoff.next())


async def describe_group(client: KafkaClient, name: str) -> GroupDescription | None:
    """A group of any type; None if there is none."""

    async def attempt() -> GroupDescription | None:
        coordinator = await client.coordinator_id(name)
        connection = await client.broker(coordinator)
        for describe in (_describe_consumer, _describe_classic, _describe_streams, _describe_share):
            try:
                description = await describe(connection, name)
            except UnsupportedError:
                continue
            except BrokerError as error:
                if error.code not in _OTHER_TYPE:
                    raise
                continue
            # Before KIP-1043, DescribeGroups calls a group dead that it does not know.
            if description.group.state != "Dead":
                return description._replace(group=description.group._replace(coordinator=coordinator))
        return None

    description = await client.retry(attempt)
    if description is None or description.group.type != GroupType.STREAMS:
        return description
    # A task reads the partition with its number of each source topic, but a topic may have fewer.
    topics, _ = (await describe_topics(client, {partition.topic for partition in description.owners})).split()
    for member in description.members:
        for topic in member.assignment.keys() & topics.keys():
            member.assignment[topic] = [i for i in member.assignment[topic] if i < len(topics[topic].partitions)]
    return description


def _member(row: Any, instance_id: str | None, assignment: dict[str, list[int]] | None = None) -> Member:
    """A member in the response for any type of group. Without ``assignment`` the row has one as in KIP-848."""
    if assignment is None:
        assignment = {topic.topic_name: topic.partitions for topic in row.assignment.topic_partitions}
    return Member(row.member_id, instance_id, row.client_id, row.client_host.lstrip("/"), assignment)


async def _describe_consumer(connection: BrokerConnection, name: str) -> GroupDescription:
    request = ConsumerGroupDescribeRequest(group_ids=[name])
    (group,) = (await connection.request(request, ConsumerGroupDescribeResponse)).groups
    check(group.error_code, group.error_message)
    members = [_member(row, row.instance_id) for row in group.members]
    return GroupDescription(Group(name, GroupType.CONSUMER, group.group_state), group.assignor_name, members)


async def _describe_classic(connection: BrokerConnection, name: str) -> GroupDescription:
    (group,) = (await connection.request(DescribeGroupsRequest(groups=[name]), DescribeGroupsResponse)).groups
    check(group.error_code, group.error_message)
    # Programs such as Kafka Connect use groups for something else than partitions.
    has_partitions = group.protocol_type == "consumer"
    members = [
        _member(row, row.group_instance_id, _decode_assignment(row.member_assignment) if has_partitions else {})
        for row in group.members
    ]
    listed = Group(name, GroupType.CLASSIC, group.group_state, group.protocol_type)
    return GroupDescription(listed, group.protocol_data, members)


def _decode_assignment(data: bytes) -> dict[str, list[int]]:
    """The group's leader has written it, and it is empty during a rebalance."""
    version = min(int.from_bytes(data[:2]), ConsumerProtocolAssignment.VERSIONS[-1])
    try:
        assignment = ConsumerProtocolAssignment.decode(data, version, 2)
    except ProtocolError:
        return {}
    return {topic.topic: topic.partitions for topic in assignment.assigned_partitions}


async def _describe_streams(connection: BrokerConnection, name: str) -> GroupDescription:
    request = StreamsGroupDescribeRequest(group_ids=[name])
    (group,) = (await connection.request(request, StreamsGroupDescribeResponse)).groups
    check(group.error_code, group.error_message)
    assignments = partitions_by_member(group)
    members = [_member(row, row.instance_id, assignments[row.member_id]) for row in group.members]
    return GroupDescription(Group(name, GroupType.STREAMS, group.group_state), group.assignor_name, members)


async def _describe_share(connection: BrokerConnection, name: str) -> GroupDescription:
    (group,) = (
        await connection.request(ShareGroupDescribeRequest(group_ids=[name]), ShareGroupDescribeResponse)
    ).groups
    check(group.error_code, group.error_message)
    members = [_member(row, None) for row in group.members]
    return GroupDescription(Group(name, GroupType.SHARE, group.group_state), group.assignor_name, members)


async def find_coordinators(client: KafkaClient, names: Iterable[str]) -> dict[str, int | ClientError]:
    """The coordinator of each group, or why it has none."""
    coordinators: dict[str, int | ClientError] = {}
    for name in names:
        try:
            coordinators[name] = await client.coordinator_id(name)
        except BrokerError as error:
            coordinators[name] = error
    return coordinators


async def delete_groups(client: KafkaClient, names: Iterable[str]) -> Results[str, None]:
    """Delete groups that have no members, with their offsets."""

    async def send(connection: BrokerConnection, batch: list[str]) -> dict[str, ClientError | None]:
        rows = (await connection.request(DeleteGroupsRequest(groups_names=batch), DeleteGroupsResponse)).results
        return {row.group_id: outcome(None, row.error_code, row.error_message) for row in rows}

    return await scatter(client, names, lambda batch: find_coordinators(client, batch), send)
