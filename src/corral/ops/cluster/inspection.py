"""Asks the brokers of a cluster for everything that its report needs."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING

from corral.kafka.admin.cluster import describe_cluster, describe_log_dirs
from corral.kafka.admin.configs import min_insync_replicas
from corral.kafka.admin.quorum import describe_quorum
from corral.kafka.admin.replicas import list_reassignments
from corral.kafka.admin.safe_stop import probe_brokers
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import ClientError
from corral.ops.cluster.report import ClusterReport
from corral.system import timeouts
from corral.system.net.dialing import dial

if TYPE_CHECKING:
    from corral.kafka.admin.cluster import ClusterState, PartitionState
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition
    from corral.system.net.address import Address

_RETRY_S = 5.0
"""A report about a broken cluster must not wait for its repair."""


def inspect_cluster(properties: ClientProperties) -> ClusterReport:
    """The report of the cluster at the bootstrap servers. It blocks. Raises ClientError."""

    async def inspect() -> ClusterReport:
        async with KafkaClient(properties, retry_s=_RETRY_S, fail_fast=True) as client:
            return await _inspect(client)

    return asyncio.run(inspect())


async def _inspect(client: KafkaClient) -> ClusterReport:
    state = await describe_cluster(client)
    quorum = await describe_quorum(client)
    responding = await probe_brokers(client, state.brokers, timeouts.connect_s())
    lacking = _lacking_brokers(state)
    # Other brokers count one that has ended until its ZooKeeper session expires.
    ended = {broker for broker in lacking if await _refuses_connections(state.brokers[broker])}
    state = state._replace(brokers={broker: at for broker, at in state.brokers.items() if broker not in ended})
    if any(partition.missing for partition in state.partitions):
        # This needs a controller and an administrator's ACLs.
        with contextlib.suppress(ClientError):
            moves = await list_reassignments(client)
            topics = {
                name: topic._replace(partitions=[_without_adding(row, moves) for row in topic.partitions])
                for name, topic in state.topics.items()
            }
            state = state._replace(topics=topics)
    minimums = await min_insync_replicas(client, {row.topic for row in state.partitions if row.missing})
    known = minimums.complete("describe the settings of {}")
    # The directories only add a reason to a finding.
    directories, _ = (await describe_log_dirs(client, responding.intersection(lacking), ())).split()
    failed = {broker: [row.path for row in rows if row.is_failed] for broker, rows in directories.items()}
    silent = sorted(state.brokers.keys() - responding)
    return replace(ClusterReport.of(state, known, failed), quorum=quorum, silent=silent)


def _lacking_brokers(state: ClusterState) -> list[int]:
    """The running brokers that have replicas which are not in sync."""
    return sorted({broker for partition in state.partitions for broker in partition.missing} & state.brokers.keys())


def _without_adding(partition: PartitionState, moves: dict[TopicPartition, Reassignment]) -> PartitionState:
    """Replicas that a reassignment adds are not missing yet."""
    move = moves.get(partition.topic_partition)
    absent = set() if move is None else set(partition.missing).intersection(move.adding)
    return partition._replace(replicas=tuple(broker for broker in partition.replicas if broker not in absent))


async def _refuses_connections(address: Address) -> bool:
    """Whether nothing listens at an address. False if it is not known."""
    try:
        transport, _ = await dial(asyncio.Protocol, *address, timeout_s=timeouts.connect_s())
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    transport.abort()
    return False
