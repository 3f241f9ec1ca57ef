"""Gives dynamic settings (KIP-226) to the parts that follow them. ``dynamic_configs.py`` checks and reads them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from corral.kafka.log.dirs.manager import LogManager
    from corral.kafka.metadata.topic_configs import TopicConfigs
    from corral.kafka.replication.fetcher import Fetchers
    from corral.kafka.replication.quotas import ReplicationQuotas
    from corral.kafka.server.dynamic_configs import Reconfiguration
    from corral.kafka.server.network.socket_server import SocketServer
    from corral.kafka.tiers.tiers import Tiers


@dataclass(frozen=True, slots=True)
class Reconfigurer:
    """See the module."""

    fetchers: Fetchers
    logs: LogManager
    replication_quotas: ReplicationQuotas
    socket_server: SocketServer
    topic_configs: TopicConfigs
    tiers: Tiers | None

    def configure_broker(self, settings: Reconfiguration) -> None:
        """Follow the dynamic settings of the broker. Those for topics and for TLS go other ways."""
        self.socket_server.connections.configure(settings.network, settings.listener_limits)
        self.socket_server.threads.configure(settings.network.num_network_threads, settings.network.num_io_threads)
        self.logs.settings = settings.logs
        self.logs.cordoned = settings.storage.cordoned
        self.fetchers.configure(settings.replication)
        self.replication_quotas.configure(settings.replication_quotas)
        if self.tiers is not None:
            self.tiers.configure(settings.tiers)
        self.socket_server.advertise(settings.network.advertised_addresses)

    def configure_topic(self, changed: str | None) -> None:
        """Give the logs of a topic its new settings; None: the defaults of all topics have changed."""
        for (topic, _), opened in self.logs:
            if changed in (None, topic):
                self.logs.configure(opened, self.topic_configs[topic])
        if self.tiers is not None:
            self.tiers.topic_configured(changed)
