"""Those forms of Kafka's and Confluent's tools that compose files use as health checks. Other forms are refused."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.cli.messaging.cluster import Cluster, cluster_options, load_properties
from corral.cli.options import existing_file
from corral.cli.output import report_errors
from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.client import errors
from corral.kafka.client.client import KafkaClient
from corral.kafka.protocol.messages.cluster import DescribeClusterRequest, DescribeClusterResponse
from corral.kafka.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartition,
    DescribeQuorumRequestTopic,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartition,
)
from corral.system import timeouts
from corral.system.backoff import Backoff
from corral.system.net.address import Address, parse_address
from corral.system.net.four_letter_words import send_word
from corral.system.net.word_responses import parse_srvr

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.kafka.client.properties import ClientProperties

_RETRY_S: Final = 0.5
_CONTROLLERS: Final = 2
"""The endpoint type."""
_QUORUM: Final = DescribeQuorumRequest(
    topics=[DescribeQuorumRequestTopic(topic_name="__cluster_metadata", partitions=[DescribeQuorumRequestPartition()])]
)
_TAKES_OTHER_OPTIONS: Final = {"ignore_unknown_options": True}


@click.group()
def tools() -> None:
    """The tools, by their names without ``.sh``."""


def _demand(words: tuple[str, ...], *accepted: str, remedy: str) -> None:
    if " ".join(words) not in accepted:
        raise click.ClickException(f"in this image the tool is only a health check, with `{accepted[0]}`; {remedy}")


@tools.command("kafka-topics", context_settings=_TAKES_OTHER_OPTIONS)
@click.option("--topic", help="Fail unless this topic exists.")
@click.argument("words", nargs=-1)
@cluster_options
def topics(cluster: Cluster, topic: str | None, words: tuple[str, ...]) -> None:
    """With --list or --describe, print the names of the topics."""
    _demand(words, "--list", "--describe", remedy="see `corral topic --help`")
    if topic is not None:
        cluster.partitions_of(topic)
    for name in [topic] if topic else cluster.run(describe_cluster).topics:
        click.echo(name)


@tools.command("kafka-broker-api-versions")
@cluster_options
def brokers(cluster: Cluster) -> None:
    """Print the brokers, without their API versions."""
    state = cluster.run(describe_cluster, with_topics=False)
    for broker_id, address in state.brokers.items():
        click.echo(f"{address} (id: {broker_id} rack: {state.racks[broker_id] or 'null'})")


@tools.command("kafka-cluster", context_settings=_TAKES_OTHER_OPTIONS)
@click.argument("words", nargs=-1)
@cluster_options
def cluster_id(cluster: Cluster, words: tuple[str, ...]) -> None:
    """With cluster-id, print the id of the cluster."""
    _demand(words, "cluster-id", remedy="run Kafka's own tool from another container")
    click.echo(f"Cluster ID: {cluster.run(describe_cluster, with_topics=False).cluster_id}")


@tools.command("kafka-metadata-quorum", context_settings=_TAKES_OTHER_OPTIONS)
@click.option("--bootstrap-controller", "controller", metavar="HOST:PORT", help="Ask a controller, not a broker.")
@click.argument("words", nargs=-1)
@cluster_options
def quorum(cluster: Cluster, controller: str | None, words: tuple[str, ...]) -> None:
    """With describe --status, print the leader and the voters of the controller quorum."""
    _demand(words, "describe --status", "describe --replication", remedy="run Kafka's own tool from another container")
    if controller is None:
        state = _quorum_state(cluster.run(KafkaClient.request_controller, _QUORUM, DescribeQuorumResponse))
    else:
        with report_errors(ValueError, errors.ClientError):
            state = asyncio.run(_ask_controllers(cluster.properties, parse_address(controller.partition(",")[0])))
    click.echo(f"LeaderId: {state.leader_id}\nLeaderEpoch: {state.leader_epoch}\nHighWatermark: {state.high_watermark}")
    click.echo(f"CurrentVoters: {[voter.replica_id for voter in state.current_voters]}")


async def _ask_controllers(properties: ClientProperties, address: Address) -> DescribeQuorumResponsePartition:
    """Only the leader describes the quorum (KIP-919)."""
    async with KafkaClient(properties) as client:
        request = DescribeClusterRequest(endpoint_type=_CONTROLLERS)
        cluster = await (await client.connect(address)).request(request, DescribeClusterResponse)
        errors.check(cluster.error_code, cluster.error_message)
        for voter in cluster.brokers:
            if voter.broker_id == cluster.controller_id:
                leader = await client.connect(Address(voter.host, voter.port))
                return _quorum_state(await leader.request(_QUORUM, DescribeQuorumResponse))
    raise click.ClickException(f"the controller at {address} has no leader")


def _quorum_state(response: DescribeQuorumResponse) -> DescribeQuorumResponsePartition:
    state = response if response.error_code else response.topics[0].partitions[0]
    if isinstance(state, DescribeQuorumResponse) or state.error_code:
        raise click.ClickException(state.error_message or f"the response has error code {state.error_code}")
    return state


@tools.group()
def cub() -> None:
    """Wait for a service."""


@cub.command("kafka-ready")
@click.argument("expected_brokers", type=int)
@click.argument("timeout", type=float)
@click.option("-b", "--bootstrap_broker_list", "servers", required=True)
@click.option("-c", "--config", type=existing_file)
def kafka_ready(expected_brokers: int, timeout: float, servers: str, config: Path | None) -> None:
    """Wait at most TIMEOUT seconds until the cluster has EXPECTED_BROKERS."""
    properties = load_properties(config, {"bootstrap.servers": servers})

    def check() -> None:
        with Cluster(properties) as cluster:
            count = len(cluster.run(describe_cluster, with_topics=False).brokers)
        if count < expected_brokers:
            raise click.ClickException(f"{count} of {expected_brokers} brokers run")

    _retry(check, timeout)


@cub.command("zk-ready")
@click.argument("connect_string")
@click.argument("timeout", type=float)
def zookeeper_ready(connect_string: str, timeout: float) -> None:
    """Wait at most TIMEOUT seconds until one of the servers serves clients."""
    try:
        addresses = [parse_address(text, 2181) for text in connect_string.partition("/")[0].split(",")]
    except ValueError as error:
        raise click.BadParameter(str(error)) from None

    async def serves() -> bool:
        requests = (send_word(address, "srvr", timeouts.query_s()) for address in addresses)
        responses = await asyncio.gather(*requests, return_exceptions=True)
        return any(isinstance(response, str) and parse_srvr(response).mode for response in responses)

    def check() -> None:
        if not asyncio.run(serves()):
            raise click.ClickException(f"no server at {connect_string} serves clients")

    _retry(check, timeout)


def _retry(check: Callable[[], None], timeout_s: float) -> None:
    backoff = Backoff.up_to(_RETRY_S, timeout_s=timeout_s)
    while True:
        try:
            return check()
        except click.ClickException:
            if backoff.expired:
                raise
        time.sleep(backoff.next())
