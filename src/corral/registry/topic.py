"""Creates the registry's topic, and checks that an existing one keeps its records."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.configs import ConfigResource, ConfigType, describe_configs
from corral.kafka.admin.topics import NewTopic, create_topics
from corral.kafka.client.client import CoordinatorType
from corral.kafka.client.errors import BrokerError, ClientError, check
from corral.kafka.protocol.errors import ErrorCode

if TYPE_CHECKING:
    from corral.kafka.client.client import KafkaClient

log = logging.getLogger(__name__)

TRANSACTIONS_HINT: Final = (
    "; the registry writes in transactions, which need as many brokers as transaction.state.log.replication.factor"
)
_POLICY: Final = "cleanup.policy"


def topic_configs(replicas: int) -> dict[str, str]:
    """The configs of a new topic."""
    return {
        _POLICY: "compact",
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": "2" if replicas > 2 else "1",
    }


async def create_if_missing(client: KafkaClient, name: str, replicas: int, transactional_id: str) -> None:
    """``replicas`` is lowered to the number of brokers. Raises ClientError."""
    if (await client.metadata([name])).topics[0].error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return
    # A new cluster has no coordinator until enough brokers run. Before that, the topic would get too few replicas.
    try:
        await client.coordinator_id(transactional_id, CoordinatorType.TRANSACTION)
    except BrokerError as error:
        raise error.about(transactional_id, TRANSACTIONS_HINT if error.is_retriable else "") from None
    replicas = min(replicas, len((await client.metadata()).brokers))
    _, errors = (await create_topics(client, {name: NewTopic(1, replicas, topic_configs(replicas))})).split()
    if not errors:
        log.info("created the topic %s with replication factor %d", name, replicas)
    elif errors[name].code != ErrorCode.TOPIC_ALREADY_EXISTS:
        raise errors[name]


async def check_topic(client: KafkaClient, name: str) -> None:
    """Raise ClientError unless the topic has one compacted partition."""
    (topic,) = (await client.metadata([name])).topics
    check(topic.error_code)
    if len(topic.partitions) > 1:
        raise ClientError(f"it has {len(topic.partitions)} partitions, but schemas need exactly one")
    resource = ConfigResource(ConfigType.TOPIC, name)
    configs, errors = (await describe_configs(client, [resource], [_POLICY])).split()
    if errors:
        raise errors[resource]
    if (policy := configs[resource][_POLICY].value) != "compact":
        raise ClientError(f"it has {_POLICY}={policy}, so retention would delete schemas; set {_POLICY}=compact")
