"""The second phase of a broker's start: its logs, and what decides which records they keep."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from corral.kafka.client.authentication import make_authenticator
from corral.kafka.client.links import Links, broker_client_id
from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.replication.replicas import Replicas
from corral.kafka.replication.settings import RACK_AWARE
from corral.kafka.server.log_ownership import LogOwnership
from corral.kafka.server.log_reports import RoleRequests, open_logs, repair_log, report_logs
from corral.kafka.server.restored_metadata import RestoreDetector
from corral.system.net.address import Address

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.kafka.client.connection import Authenticator
    from corral.kafka.metadata.znodes import Generation
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.server.phases.context import StartContext
    from corral.kafka.server.phases.identity import Identity
    from corral.kafka.tiers.contents import StoredTopic
    from corral.kafka.tiers.tiers import Tiers

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Storage:
    """The open logs. Their replicas have no roles before the controller speaks to the broker."""

    logs: LogManager
    """Their work in the background begins in the next phase."""
    generation: Generation
    replicas: Replicas
    ownership: LogOwnership
    restore_detector: RestoreDetector
    role_requests: RoleRequests
    tiers: Tiers | None
    links: Links
    """To other brokers. A connection is opened when there is something to send."""
    authenticator: Authenticator | None
    """How this broker authenticates to the others."""


async def open_storage(context: StartContext, identity: Identity) -> Storage:
    """Open the logs, which takes long after a crash. Raises StorageError, KeeperError."""
    config, zookeeper, machine, stack = context.config, context.zookeeper, context.machine, context.stack
    node_id, metadata = identity.node_id, identity.metadata
    role_requests = RoleRequests(zookeeper, node_id)
    stack.callback(role_requests.close)

    def directory_failed(_path: Path, partitions: Sequence[PartitionKey]) -> None:
        replicas.go_offline(partitions)
        failures = [directory.failure for directory in logs.directories]
        if all(failures):
            context.fail(failures[0])
        else:
            role_requests.send()

    logs = LogManager(
        config.storage.directories,
        config_of=lambda topic: identity.topic_configs[topic],
        on_failure=directory_failed,
        settings=identity.dynamic_configs.current.logs,
        machine=machine,
    )
    context.files.callback(logs.abandon)
    restore_detector = RestoreDetector(logs, metadata, node_id, zookeeper, machine, context.fail)
    stack.callback(restore_detector.close)
    await restore_detector.check()
    generation = await open_logs(logs, zookeeper, node_id, identity.cluster_id, identity.topic_configs, machine)
    replicas = Replicas(
        node_id,
        logs,
        machine.clock,
        repair_log=partial(repair_log, logs),
        report_logs=partial(report_logs, logs, generation.number),
        tells_followers=config.replication.replica_selector_class == RACK_AWARE,
    )
    metadata.on_update(lambda: replicas.set_live_brokers(metadata.brokers.keys()))

    mechanism = config.own_mechanism()
    authenticator = None if mechanism is None else make_authenticator(mechanism, machine)
    links = _make_links(context, identity, authenticator)
    stack.callback(links.close)
    metadata.on_update(links.disconnect_departed)

    ownership = LogOwnership(
        limited_log=context.limited_log,
        entity_configs=identity.entity_configs,
        links=links,
        logs=logs,
        loop=context.loop,
        metadata=metadata,
        node_id=node_id,
        replicas=replicas,
        topic_configs=identity.topic_configs,
        zookeeper=zookeeper,
    )
    stack.callback(ownership.close)
    await ownership.start(machine, role_requests.send)
    tiers = await _start_tiers(context, identity, logs, replicas, ownership)

    logs.settings = identity.dynamic_configs.current.logs
    logs.cordoned = identity.dynamic_configs.current.storage.cordoned
    return Storage(
        logs=logs,
        generation=generation,
        replicas=replicas,
        ownership=ownership,
        restore_detector=restore_detector,
        role_requests=role_requests,
        tiers=tiers,
        links=links,
        authenticator=authenticator,
    )


def _make_links(context: StartContext, identity: Identity, authenticator: Authenticator | None) -> Links:
    config, socket_server = context.config, identity.socket_server

    def address(broker_id: int) -> Address | None:
        endpoint = identity.metadata.endpoint(broker_id, config.network.inter_broker_listener)
        return None if endpoint is None else Address(endpoint.host, endpoint.port)

    return Links(
        address,
        broker_client_id(identity.node_id),
        config.replication.replica_socket_timeout_ms / 1000,
        authenticator,
        socket_server.security.to_brokers,
        socket_server.threads,
    )


async def _start_tiers(
    context: StartContext, identity: Identity, logs: LogManager, replicas: Replicas, ownership: LogOwnership
) -> Tiers | None:
    if not context.config.tiers.remote_log_storage_system_enable:
        if any(opened.config.remote_storage_enable for _, opened in logs):
            log.error(
                "topics have tiered storage, but this broker does not (remote.log.storage.system.enable): consumers "
                "cannot read their remote segments while it leads"
            )
        return None
    # Imported here because most brokers start sooner without it.
    from corral.kafka.tiers.tiers import Tiers

    tiers = Tiers(
        identity.dynamic_configs.current.tiers,
        replicas,
        next(each.path for each in logs.directories if each.failure is None),
        context.machine,
        context.loop,
        context.limited_log,
        partial(_describe_topic, identity),
    )
    context.stack.push_async_callback(tiers.stop)
    await tiers.start(logs, context.zookeeper, ownership.is_known)
    return tiers


def _describe_topic(identity: Identity, topic: str) -> StoredTopic:
    """What is needed to create a topic again."""
    from corral.kafka.tiers.contents import StoredTopic

    partition = identity.metadata.partition(topic, 0)
    replicas = 1 if partition is None else len(partition.replicas)
    configs = identity.topic_configs.of_topics.get(topic, {})
    return StoredTopic(identity.metadata.partition_count(topic), replicas, configs)
