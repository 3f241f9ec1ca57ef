"""Reach the znodes of a broker with the addresses and the identity in its ``server.properties``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral import client
from corral.node.quorum_client import QuorumClient
from corral.system import timeouts
from corral.system.host import Machine

if TYPE_CHECKING:
    from corral.kafka.server.config import BrokerConfig


def metadata_client(config: BrokerConfig, connect_timeout_s: float | None = None) -> client.Client:
    """A client of the coordination service, or of the controllers, for ``async with``. Raises ConfigError."""
    if connect_timeout_s is None:
        connect_timeout_s = 1.5 * timeouts.connect_s()
    if config.node is not None:
        return QuorumClient.of_node(config, None, Machine()).make_client(connect_timeout_s)
    properties = config.zookeeper_client.properties(config.texts)
    return client.connect(config.zookeeper.zookeeper_connect, connect_timeout=connect_timeout_s, properties=properties)
