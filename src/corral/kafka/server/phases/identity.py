"""The first phase of a broker's start: its ports, its id, and the settings, ACLs and tokens of its cluster."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING

from corral.kafka.controller.lost_disks import wait_for_other_leaders
from corral.kafka.controller.member import find_ids
from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.dirs.directory import was_opened
from corral.kafka.metadata.cache import MetadataCache
from corral.kafka.metadata.entity_configs import EntityConfigs
from corral.kafka.metadata.registration import propose_cluster_id
from corral.kafka.metadata.topic_configs import TopicConfigs
from corral.kafka.security.acl_store import AclStore
from corral.kafka.security.authorizer import Authorizer
from corral.kafka.security.delegation_tokens import DelegationTokens
from corral.kafka.server.dynamic_configs import DynamicConfigs
from corral.kafka.server.network.connection_rates import ConnectionRates
from corral.kafka.server.network.connections import Connections
from corral.kafka.server.network.socket_server import SocketServer

if TYPE_CHECKING:
    from corral.kafka.server.phases.context import StartContext

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Who the broker is, where it listens, and which settings are in force."""

    node_id: int
    cluster_id: str
    socket_server: SocketServer
    """Its ports are bound, but it accepts nothing before the last phase."""
    connection_rates: ConnectionRates
    metadata: MetadataCache
    """Empty until the controller speaks to the broker."""
    entity_configs: EntityConfigs
    topic_configs: TopicConfigs
    dynamic_configs: DynamicConfigs
    acls: AclStore | None
    authorizer: Authorizer | None
    """None if every client may do everything."""
    tokens: DelegationTokens | None


async def identify(context: StartContext) -> Identity:
    """Bind the ports, find the ids of broker and cluster, and read the cluster's settings.

    Raises OSError, ConfigError, IdentityError, ConnectionLoss.
    """
    config, zookeeper, stack, clock = context.config, context.zookeeper, context.stack, context.machine.clock
    metadata = MetadataCache()
    entity_configs = EntityConfigs(zookeeper, clock)
    tokens = DelegationTokens(zookeeper, config.tokens, clock) if config.tokens.secret_key else None

    connection_rates = ConnectionRates(config.quotas, clock)
    connections = Connections(config.network, context.limited_log, connection_rates)
    socket_server = SocketServer(config, context.machine, context.limited_log, connections, entity_configs, tokens)
    stack.callback(socket_server.threads.close)
    stack.push_async_callback(socket_server.stop_authentication)
    stack.push_async_callback(socket_server.close_listeners)
    socket_server.threads.start(config.network.num_network_threads, config.network.num_io_threads)
    await socket_server.bind()

    identities = read_identities(config.storage.directories)
    stored = next(filter(None, identities), None)
    if config.cluster_id is not None and stored is None:
        await propose_cluster_id(zookeeper, config.cluster_id)
    node_id, cluster_id = await find_ids(
        zookeeper,
        context.machine.chance,
        config.broker_id,
        stored.broker_id if stored else None,
        stored.cluster_id if stored else None,
        config.reserved_broker_max_id,
        is_kraft=stored is not None and stored.is_kraft,
    )
    if config.cluster_id not in (None, cluster_id):
        log.warning("the cluster keeps its id %s: cluster.id is for a new cluster", cluster_id)

    # Built before the settings are read, because it resolves the references in them.
    dynamic_configs = DynamicConfigs(config, node_id, entity_configs, socket_server.security)
    topic_configs = TopicConfigs(node_id, config.texts)
    await entity_configs.start()
    stack.push_async_callback(entity_configs.stop)
    entity_configs.on_change(topic_configs.replace)
    await dynamic_configs.start()

    acls = None if config.authorizer.authorizer_class_name is None else AclStore(zookeeper, clock)
    if acls is not None:
        stack.push_async_callback(acls.stop)
        await acls.start()
    if tokens is not None:
        stack.push_async_callback(tokens.stop)
        await tokens.start(lambda: metadata.controller_id == node_id)

    # A node's directory gets its identity before it has records, also after a lost disk.
    is_only_formatted = config.node is not None and not all(map(was_opened, config.storage.directories))
    if None in identities or is_only_formatted:
        await wait_for_other_leaders(
            zookeeper,
            node_id,
            config.storage.directories,
            lambda topic: topic_configs[topic].unclean_leader_election_enable,
            config.zookeeper.zookeeper_session_timeout_ms / 1000,
        )
    return Identity(
        node_id=node_id,
        cluster_id=cluster_id,
        socket_server=socket_server,
        connection_rates=connection_rates,
        metadata=metadata,
        entity_configs=entity_configs,
        topic_configs=topic_configs,
        dynamic_configs=dynamic_configs,
        acls=acls,
        authorizer=None if acls is None else Authorizer(config.authorizer, acls.table),
        tokens=tokens,
    )
