"""A broker's place in its cluster: its identity, its registration, and the configuration, all kept up to date.

member = ClusterMember(zookeeper, settings, static, clock=clock, random=random)
await member.prepare(broker_id, stored_broker_id, stored_cluster_id)   # then open the logs and the listeners
member.create_controller(endpoints, rack, send)                        # then accept the controller's requests
await member.join()                                                    # then serve clients
await member.leave()                                                   # then close the client
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from corral.client import Client
from corral.kafka.controller.auto_balance import Ask
from corral.kafka.controller.controller import Controller, ControllerSettings
from corral.kafka.controller.placement import ALL_CORDONED
from corral.kafka.controller.reconciler import Reconciler
from corral.kafka.controller.request_batch import LiveBroker
from corral.kafka.controller.term import Send
from corral.kafka.controller.topics import Topics
from corral.kafka.metadata.cache import MetadataCache
from corral.kafka.metadata.entity_configs import EntityConfigs
from corral.kafka.metadata.features import FeatureLevels
from corral.kafka.metadata.internal_topics import InternalTopicSettings
from corral.kafka.metadata.peer_features import NEW_TRANSACTIONS, PeerFeatures
from corral.kafka.metadata.registration import (
    MembershipError,
    create_persistent_znodes,
    find_cluster_id,
    generate_broker_id,
)
from corral.kafka.metadata.topic_configs import TopicConfigs
from corral.kafka.metadata.znodes import LOG_DIR_EVENTS, Endpoint, Generation, Registration, encode_log_dir_event
from corral.system.clock import Clock


class IdentityError(MembershipError):
    """The log directories belong to another broker or to another cluster."""


class ClusterMember:
    """See the module."""

    def __init__(
        self,
        zookeeper: Client,
        settings: ControllerSettings,
        static: Mapping[str, str],
        *,
        clock: Clock,
        random: Random,
        internal_topics: InternalTopicSettings | None = None,
    ) -> None:
        """``static`` has the settings of ``server.properties`` as text, by key."""
        self.zookeeper = zookeeper
        self.settings = settings
        self.static = static
        self.broker_id = -1
        self.cluster_id = ""
        self.generation = Generation()
        """Set when the logs are open."""
        self.metadata = MetadataCache()
        self.entity_configs = EntityConfigs(zookeeper, clock)
        self.peers = PeerFeatures(zookeeper, self.metadata, FeatureLevels(self.entity_configs))
        self.topic_configs: TopicConfigs
        """Set by :meth:`prepare`."""
        self.controller: Controller
        """Set by :meth:`create_controller`, as is ``topics``."""
        self.topics: Topics
        self._clock = clock
        self._random = random
        self._internal_topics = internal_topics or InternalTopicSettings()

    async def prepare(
        self,
        broker_id: int = -1,
        stored_broker_id: int | None = None,
        stored_cluster_id: str | None = None,
        reserved_broker_id_max: int = 1000,
        *,
        is_kraft: bool = False,
    ) -> None:
        """Settle the ids of cluster and broker, and read the configuration.

        ``broker_id`` is the configured id, -1 if there is none. The stored ids are those in ``meta.properties``.
        ``is_kraft``: a KRaft node wrote that file.

        Raises IdentityError if they do not agree; ConfigError; ConnectionLoss.
        """
        await create_persistent_znodes(self.zookeeper)
        self.cluster_id = await find_cluster_id(self.zookeeper, self._random)
        if stored_cluster_id is not None and stored_cluster_id != self.cluster_id:
            if is_kraft:
                raise IdentityError(
                    f"the log directories belong to the KRaft cluster {stored_cluster_id}, but this broker has reached "
                    f"cluster {self.cluster_id}. Start it with the node's own file, which has process.roles. "
                    "`corral recover --new-cluster BROKER_ARGUMENTS` moves the records into this cluster,"
                    " but no settings, ACLs or users"
                )
            raise IdentityError(
                f"the log directories belong to cluster {stored_cluster_id}, but zookeeper.connect leads to cluster "
                f"{self.cluster_id}; correct zookeeper.connect, or use other log.dirs. If the coordination service has "
                "lost its data,"
                " `corral recover --new-cluster BROKER_ARGUMENTS` creates the topics again from these directories"
            )
        if broker_id >= 0 and stored_broker_id not in (None, broker_id):
            raise IdentityError(
                f"the log directories belong to broker {stored_broker_id}, but broker.id is {broker_id}; "
                "correct broker.id, or use other log.dirs"
            )
        if broker_id < 0:
            generated = stored_broker_id is None
            broker_id = (
                await generate_broker_id(self.zookeeper, reserved_broker_id_max) if generated else stored_broker_id or 0
            )
        self.broker_id = broker_id
        self.topic_configs = TopicConfigs(broker_id, self.static)
        await self.entity_configs.start()
        self.entity_configs.on_change(self.topic_configs.replace)

    def create_controller(
        self, endpoints: Sequence[Endpoint], rack: str | None, send: Send, ask: Ask | None = None
    ) -> None:
        """Build ``controller`` and ``topics``. They do nothing before :meth:`join`. Balancing needs ``ask``."""
        registration = Registration(self.broker_id, tuple(endpoints), rack, (NEW_TRANSACTIONS,), self.generation)
        self.controller = Controller(
            self.zookeeper,
            registration,
            self.settings,
            self.topic_configs,
            send,
            clock=self._clock,
            random=self._random,
            is_cordoned=lambda broker: ALL_CORDONED in self.entity_configs[f"brokers/{broker}"],
        )
        self.topics = Topics(
            self.controller,
            self.metadata,
            self.entity_configs,
            self.topic_configs,
            self._internal_topics,
            self.static,
            self._random,
        )
        self._reconciler = Reconciler(
            self.controller, self.metadata, self.entity_configs, self._internal_topics, self._clock, ask
        )

    async def join(self) -> None:
        """Register the broker and take part in elections. Raises DuplicateBrokerError, ConnectionLoss."""
        await self.controller.start()
        await self._reconciler.start()

    def live_broker(self, broker_id: int) -> LiveBroker | None:
        """A broker that runs, as the controller on this broker knows it; None if the controller is another one."""
        return self.controller.live_broker(broker_id)

    async def report_failed_directory(self) -> None:
        """Tell the controller that a log directory has failed, so that other replicas take over."""
        path, data = f"{LOG_DIR_EVENTS}/log_dir_event_", encode_log_dir_event(self.broker_id)
        await self.zookeeper.persist(lambda: self.zookeeper.create(path, data, sequential=True))

    async def withdraw(self) -> None:
        """Say that this broker ends, before it closes its logs, which can take long."""
        await self.controller.withdraw()

    async def leave(self) -> None:
        """Stop controlling and following changes. What is still registered goes when the client is closed."""
        self.peers.stop()
        self._reconciler.stop()
        await self.controller.stop()
        await self.entity_configs.stop()
