"""Checks that the cluster lets the registry keep its topic and write in transactions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.admin.configs import ConfigResource, ConfigType, describe_configs
from corral.kafka.client.errors import ClientError
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.transactions import DescribeTransactionsRequest, DescribeTransactionsResponse
from corral.registry.encryption import count_keys
from corral.registry.takeover.findings import Finding, Kind
from corral.registry.topic import check_topic
from corral.registry.writer import transactional_id_of

if TYPE_CHECKING:
    from corral.kafka.client.client import KafkaClient
    from corral.registry.config import RegistryConfig

_TRANSACTIONS_TOPIC: Final = "__transaction_state"
_REPLICATION_FACTOR: Final = "transaction.state.log.replication.factor"
_MIN_ISR: Final = "transaction.state.log.min.isr"


async def check_cluster(client: KafkaClient, config: RegistryConfig) -> list[Finding]:
    """Ask the brokers, without a request that creates anything. What cannot be verified is a finding, too."""
    findings = []
    try:
        await client.retry(lambda: check_topic(client, config.topic))
    except ClientError as error:
        findings.append(Finding(Kind.TOPIC, f"the registry would not start on {config.topic}: {error}"))
    try:
        if count := await count_keys(client, config.keys_topic):
            problem = f"the {count} keys in {config.keys_topic} are not served, so clients cannot decrypt their fields"
            findings.append(Finding(Kind.KEYS, problem))
    except ClientError as error:
        problem = f"{config.keys_topic} may have encryption keys, but cannot be read: {error}"
        findings.append(Finding(Kind.KEYS, problem, level="error" if config.keys_setting else "warning"))
    for find_problem in (_check_replication, _check_permission) if config.may_write else ():
        try:
            if reason := await find_problem(client, config):
                findings.append(Finding(Kind.TRANSACTIONS, f"every change would fail, because {reason}"))
        except ClientError as error:
            problem = f"cannot verify that the registry can write in transactions: {error}"
            findings.append(Finding(Kind.TRANSACTIONS, problem, level="warning"))
    return findings


async def _check_replication(client: KafkaClient, _: RegistryConfig) -> str | None:
    """A request for the coordinator would tell the same, but it creates the topic of the transactions."""
    metadata = await client.retry(lambda: client.metadata([_TRANSACTIONS_TOPIC]))
    if metadata.topics[0].partitions:
        return None
    broker = ConfigResource(ConfigType.BROKER, str(metadata.brokers[0].node_id))
    configs, errors = (await describe_configs(client, [broker], [_REPLICATION_FACTOR, _MIN_ISR])).split()
    if errors:
        raise errors[broker]
    for key, entry in configs[broker].items():
        if (entry.value or "").isdecimal() and int(entry.value or 0) > len(metadata.brokers):
            return f"transactions need {key}={entry.value} brokers, and {len(metadata.brokers)} run"
    return None


async def _check_permission(client: KafkaClient, config: RegistryConfig) -> str | None:
    """Any broker checks the ACL Describe, which Write implies, before it looks for the transaction."""
    name = transactional_id_of(config.topic)
    request = DescribeTransactionsRequest(transactional_ids=[name])
    response = await client.request(await client.any_broker(), request, DescribeTransactionsResponse)
    if any(row.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED for row in response.transaction_states):
        return f"this user lacks the ACL Write on the transactional id {name}"
    return None
