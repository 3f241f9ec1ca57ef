"""What the client's own user may do. It needs no right to read ACLs, and changes nothing."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.admin.topics import NewTopic, create_topics
from corral.kafka.client.errors import UnsupportedError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import (
    DescribeClusterRequest,
    DescribeClusterResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
)
from corral.kafka.protocol.messages.transactions import EndTxnRequest, EndTxnResponse
from corral.kafka.security.acls import Operation

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.client.client import KafkaClient

_HAS_OPERATIONS: Final = 8
_NO_PRODUCER: Final = 2**63 - 1
_REFUSED: Final = (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)


class TopicOperations(NamedTuple):
    """What a user may do with a topic."""

    exists: bool | None
    """None if the user may not know."""
    allowed: frozenset[Operation]
    """All, if the broker does not tell."""


async def describe_topic_operations(client: KafkaClient, names: Iterable[str]) -> dict[str, TopicOperations]:
    """The authorized operations (KIP-430), also for topics that do not exist."""

    async def attempt() -> MetadataResponse:
        connection = await client.any_broker()
        request = MetadataRequest(
            topics=[MetadataRequestTopic(name=name) for name in dict.fromkeys(names)],
            allow_auto_topic_creation=False,
            include_topic_authorized_operations=connection.version(MetadataRequest) >= _HAS_OPERATIONS,
        )
        return await client.request(connection, request, MetadataResponse)

    found = {}
    for topic in (await client.retry(attempt)).topics:
        bits = topic.topic_authorized_operations
        allowed = frozenset(each for each in Operation if bits <= 0 or bits >> each & 1)
        found[topic.name or ""] = (
            TopicOperations(None, frozenset())
            if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            else TopicOperations(topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, allowed)
        )
    return found


async def may_alter_cluster(client: KafkaClient) -> bool:
    """Whether the user may change ACLs and passwords. True if the broker is older than Kafka 2.8, and does not tell."""
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    try:
        bits = (await client.request_controller(request, DescribeClusterResponse)).cluster_authorized_operations
    except UnsupportedError:
        return True
    return bits < 0 or bool(bits >> Operation.ALTER & 1)


async def may_create_topic(client: KafkaClient, name: str) -> bool:
    """Whether an ACL for the topic or for the cluster allows it."""
    _, errors = (await create_topics(client, {name: NewTopic()}, validate_only=True)).split()
    return not errors or errors[name].code not in _REFUSED


async def may_write_transactions(client: KafkaClient, transactional_id: str) -> bool:
    """Kafka has no request for this. So it sends EndTxn for an unused producer id: brokers check the ACL first."""
    request = EndTxnRequest(transactional_id=transactional_id, producer_id=_NO_PRODUCER, producer_epoch=0)

    async def attempt() -> EndTxnResponse:
        return await client.request(await client.any_broker(), request, EndTxnResponse)

    return (await client.retry(attempt)).error_code != ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
