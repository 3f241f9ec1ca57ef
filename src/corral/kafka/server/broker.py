"""Builds, starts and stops the parts of a broker. No part knows :class:`Broker`: each gets the parts that it uses.

Parts are built as soon as what they need exists: the settings, then the event loop, then the broker's id and its logs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.client import Client
from corral.kafka.client.authentication import make_authenticator
from corral.kafka.client.links import Links
from corral.kafka.controller.channel import ControllerChannel
from corral.kafka.controller.lost_disks import wait_for_other_leaders
from corral.kafka.controller.member import ClusterMember
from corral.kafka.groups.coordinator import GroupCoordinator
from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.dirs.directory import was_opened
from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.metadata.internal_topics import OFFSETS, fill_in_share_state
from corral.kafka.metadata.registration import DuplicateBrokerError, propose_cluster_id
from corral.kafka.metadata.znodes import Endpoint
from corral.kafka.protocol.schema import Message
from corral.kafka.quotas.throttling import Throttling
from corral.kafka.replication.fetcher import Fetchers
from corral.kafka.replication.isr_expiry import IsrExpiry
from corral.kafka.replication.isr_requests import IsrRequests
from corral.kafka.replication.journal import TopicJournal
from corral.kafka.replication.journal_loader import JournalLoader
from corral.kafka.replication.quotas import ReplicationQuotas
from corral.kafka.replication.replicas import Replicas
from corral.kafka.replication.scrubber import Scrubber
from corral.kafka.replication.settings import RACK_AWARE
from corral.kafka.security.acl_store import AclStore
from corral.kafka.security.authorizer import Authorizer
from corral.kafka.security.delegation_tokens import DelegationTokens
from corral.kafka.server.config.model import BrokerConfig
from corral.kafka.server.controller_messages import ControllerMessages
from corral.kafka.server.coordinators.dead_letters import DeadLetters
from corral.kafka.server.coordinators.offset_commits import CommitContext
from corral.kafka.server.coordinators.share_groups import ShareGroups
from corral.kafka.server.coordinators.timer import Timer
from corral.kafka.server.coordinators.topics import CoordinatorTopics
from corral.kafka.server.coordinators.transactions import Transactions
from corral.kafka.server.dynamic_configs import DynamicConfigs
from corral.kafka.server.fetch.context import FetchContext
from corral.kafka.server.fetch.sessions import FetchSessions
from corral.kafka.server.group_configs import group_entity
from corral.kafka.server.handler_wiring import build_handlers
from corral.kafka.server.handlers.log_offsets import LogOffsetHandlers
from corral.kafka.server.handlers.table import VERSIONS
from corral.kafka.server.log_ownership import LogOwnership
from corral.kafka.server.log_reports import open_logs, repair_log, report_logs
from corral.kafka.server.metrics.requests import RequestMetrics
from corral.kafka.server.metrics.traffic import Traffic
from corral.kafka.server.network.connection_rates import ConnectionRates
from corral.kafka.server.network.connections import Connections
from corral.kafka.server.network.socket_server import SocketServer
from corral.kafka.server.offset_search import OffsetSearch
from corral.kafka.server.produce.batch_work import BatchWork
from corral.kafka.server.produce.context import ProduceContext
from corral.kafka.server.reconfiguration import Reconfigurer
from corral.kafka.server.requests.dispatch import Dispatcher
from corral.kafka.server.restored_metadata import RestoreDetector
from corral.kafka.server.self_fencing import SelfFencing
from corral.kafka.server.shutdown import ControlledShutdown
from corral.system.errors import StorageError
from corral.system.host import Machine
from corral.system.net.address import Address
from corral.system.polling import loop_backoff
from corral.system.repeated_warnings import RateLimitedLog

if TYPE_CHECKING:
    from corral.kafka.log.config import LogConfig
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.server.quorum import Quorum
    from corral.kafka.tiers.contents import StoredTopic
    from corral.kafka.tiers.tiers import Tiers

log = logging.getLogger(__name__)

_JOIN_WAIT_MS: Final = 10_000
"""How long a start waits until the controller has announced this broker."""
_REGISTRATION_RETRY_S: Final = 0.2


class Broker:
    """The parts are plain attributes. Those that the constructor does not build exist once :meth:`start` returns."""

    def __init__(
        self, config: BrokerConfig, zookeeper: Client, machine: Machine | None = None, quorum: Quorum | None = None
    ) -> None:
        """``zookeeper`` must be connected before the start, and closed after the stop."""
        machine = machine or Machine()
        self.config = config
        self.zookeeper = zookeeper
        self.quorum = quorum
        """The controllers of a Kafka 4 node; None with ``zookeeper.connect``."""
        self.clock = machine.clock
        self.stopped = asyncio.Event()
        self.is_started = False
        """Whether clients are served."""
        self.is_stopping = False
        self.failed: StorageError | None = None
        self.member = ClusterMember(
            zookeeper,
            replace(config.controller, inter_broker_listener_name=config.network.inter_broker_listener),
            config.texts,
            clock=self.clock,
            random=machine.chance,
            internal_topics=fill_in_share_state(config.internal_topics, config.texts),
        )
        """Registration, configuration, topics, and the controller."""
        self.metadata = self.member.metadata
        self.logs = LogManager(
            config.storage.directories,
            config_of=self._log_config,
            on_failure=self._directory_failed,
            settings=config.logs,
            machine=machine,
        )
        self.replicas = Replicas(config.broker_id, self.logs, self.clock)
        self._restore_detector = RestoreDetector(self.logs, self.member, machine, self._fail)
        self.batch_work = BatchWork(machine)
        self.replication_quotas = ReplicationQuotas(config.replication_quotas, self.clock)
        self.tiers: Tiers | None = None
        """Set by the start if the broker has tiered storage."""
        self.traffic = Traffic(self.replicas)
        self.request_times = RequestMetrics()
        self.replicas.tells_followers = config.replication.replica_selector_class == RACK_AWARE
        self._offsets_journal = TopicJournal(
            OFFSETS, self.replicas, self.clock, config.groups.offsets_commit_timeout_ms
        )
        self.groups = GroupCoordinator(
            config.groups,
            self._offsets_journal,
            self.metadata,
            machine.chance,
            machine.clock.wall_ms,
            lambda group_id: self.member.entity_configs[group_entity(group_id)],
        )
        self._group_timer = Timer(self.groups.timers, self.clock)
        self.fetch_sessions = FetchSessions(
            config.fetch.max_incremental_fetch_session_cache_slots, self.clock, machine.chance
        )
        self.throttling = Throttling(
            self.clock, config.quotas.quota_window_num, config.quotas.quota_window_size_seconds
        )
        has_authorizer = config.authorizer.authorizer_class_name is not None
        self.acls = AclStore(zookeeper, self.clock) if has_authorizer else None
        self.authorizer = None if self.acls is None else Authorizer(config.authorizer, self.acls.table)
        """None if everybody may do everything."""
        has_tokens = bool(config.tokens.secret_key)
        self.tokens = DelegationTokens(zookeeper, config.tokens, self.clock) if has_tokens else None
        self._machine = machine
        self.limited_log = RateLimitedLog(self.clock)
        self._connection_rates = ConnectionRates(config.quotas, self.clock)
        self.connections = Connections(config.network, self.limited_log, self._connection_rates)
        self.socket_server = SocketServer(
            config, machine, self.limited_log, self.connections, self.member.entity_configs, self.tokens
        )
        self.threads = self.socket_server.threads

    @property
    def node_id(self) -> int:
        """The id of this broker, once it has started."""
        return self.member.broker_id

    @property
    def port(self) -> int:
        """The port of the first listener."""
        return self.socket_server.port

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """The addresses that Metadata responses contain, once the broker has started."""
        return self.socket_server.endpoints

    async def start(self) -> None:
        """Return once clients can connect. Raises StorageError, OSError, ConfigError."""
        self.loop = asyncio.get_running_loop()
        self._connect_to_others()
        self._group_loader = JournalLoader(OFFSETS, self.replicas, self.groups, self._machine, is_compacted=True)
        self.groups.timers.on_earlier_deadline = self._group_timer.update
        self.metadata.on_update(self.groups.topics_changed)
        try:
            self.threads.start(self.config.network.num_network_threads, self.config.network.num_io_threads)
            await self.socket_server.bind()
            await self._read_cluster()
            await self._start_storage()
            await self._join()
        except BaseException:
            # The stack goes on, last entry first, also if the start is cancelled now.
            async with AsyncExitStack() as stack:
                stack.callback(self.logs.abandon)
                stack.callback(self.threads.close)
                stack.push_async_callback(self.socket_server.stop_authentication)
                await self.socket_server.close_listeners()
            raise
        self.scrubber.start((key, opened) for key, opened in self.logs if not self.metadata.has_one_replica(*key))
        self._restore_detector.start()
        self.is_started = True

    def _connect_to_others(self) -> None:
        """Prepare what speaks to other brokers. Connections are opened when there is something to send."""
        settings = self.config.replication
        listener = self.config.network.inter_broker_listener

        def address(broker_id: int) -> Address | None:
            endpoint = self.metadata.endpoint(broker_id, listener)
            return None if endpoint is None else Address(endpoint.host, endpoint.port)

        def identity() -> tuple[int, int]:
            return self.node_id, self.controller.broker_epoch

        client_id = f"broker-{self.config.broker_id}"
        mechanism = self.config.own_mechanism()
        login = None if mechanism is None else make_authenticator(mechanism, self._machine)
        tls = self.socket_server.security.to_brokers
        self.links = Links(address, client_id, settings.replica_socket_timeout_ms / 1000, login, tls, self.threads)
        self.metadata.on_update(self.links.disconnect_departed)
        self.controller_channel = ControllerChannel(
            self.member.live_broker,
            listener,
            client_id,
            settings.controller_socket_timeout_ms / 1000,
            login,
            tls,
        )
        self.fetchers = Fetchers(
            self.links, settings, identity, self.clock, self.loop, self.replication_quotas.follower
        )
        self.replicas.on_leadership.append(self.fetchers.leadership_changed)
        self.scrubber = Scrubber(self.replicas, self.links, self._machine, settings.replica_scrub_bytes_per_second)
        self.isr_requests = IsrRequests(
            lambda use: self.links.to(self.metadata.controller_id).connect(use),
            identity,
            self.loop.call_later,
            self.clock,
        )
        self.replicas.on_states = self.isr_requests.release_elrs
        self.metadata.on_update(lambda: self.replicas.set_live_brokers(self.metadata.brokers.keys()))
        self.self_fencing = SelfFencing(
            self.replicas,
            self.metadata,
            self.fetch_sessions.followers_ms,
            settings.replica_fetch_wait_max_ms,
            self.clock,
            self.loop.call_later,
        )
        self.zookeeper.on_state(self.self_fencing.state_changed)
        self._isr_expiry = IsrExpiry(
            self.replicas, self.isr_requests, settings.replica_lag_time_max_ms, self.clock, self.loop
        )

    async def _read_cluster(self) -> None:
        """Find the ids of broker and cluster, and read dynamic settings, ACLs and delegation tokens."""
        config = self.config
        self._reconfigurer = Reconfigurer(
            self.fetchers, self.logs, self.replication_quotas, self.socket_server, self._log_config, config.tiers
        )
        # Built before the settings are read, because it resolves the references in them.
        self.dynamic_configs = DynamicConfigs(
            config, self.member.entity_configs, self.socket_server.security, self._reconfigurer.configure_broker
        )
        identities = read_identities(config.storage.directories)
        stored = next(filter(None, identities), None)
        if config.cluster_id is not None and stored is None:
            await propose_cluster_id(self.zookeeper, config.cluster_id)
        await self.member.prepare(
            config.broker_id,
            stored.broker_id if stored else None,
            stored.cluster_id if stored else None,
            config.reserved_broker_max_id,
            is_kraft=stored is not None and stored.is_kraft,
        )
        if config.cluster_id not in (None, self.member.cluster_id):
            log.warning("the cluster keeps its id %s: cluster.id is for a new cluster", self.member.cluster_id)
        await self.dynamic_configs.start(self.node_id)
        if self.acls is not None:
            await self.acls.start()
        if self.tokens is not None:
            await self.tokens.start(lambda: self.metadata.controller_id == self.node_id)
        self.replicas.broker_id = self.node_id
        # A node's directory gets its identity before it has records, also after a lost disk.
        is_only_formatted = config.node is not None and not all(map(was_opened, config.storage.directories))
        if None in identities or is_only_formatted:
            configs = self.member.topic_configs
            await wait_for_other_leaders(
                self.zookeeper,
                self.node_id,
                config.storage.directories,
                lambda topic: configs[topic].unclean_leader_election_enable,
                config.zookeeper.zookeeper_session_timeout_ms / 1000,
            )

    async def _start_storage(self) -> None:
        """Open the logs, which takes long after a crash, and build what follows their leadership."""
        config, member = self.config, self.member
        await self._restore_detector.check()
        member.generation = await open_logs(self.logs, member, self._machine)
        self.replicas.repair_log = partial(repair_log, self.logs)
        self.replicas.report_logs = partial(report_logs, self.logs, member.generation.number)
        dead_letters = DeadLetters(
            config=config.groups,
            limited_log=self.limited_log,
            links=self.links,
            machine=self._machine,
            metadata=self.metadata,
            settings=self.groups.settings,
            topic_configs=member.topic_configs,
            create_topic=lambda topic: member.topics.create(topic),  # noqa: PLW0108 - built when the broker registers
        )
        self.share_groups = ShareGroups(
            machine=self._machine,
            dead_letters=dead_letters,
            entity_configs=member.entity_configs,
            links=self.links,
            loop=self.loop,
            metadata=self.metadata,
            node_id=self.node_id,
            replicas=self.replicas,
            settings=self.groups.settings,
            sessions_max=config.groups.group_share_max_share_sessions,
            # The search is built later, because it needs tiered storage.
            find_offset=lambda topic, partition, time: self._offset_search.find_offset(topic, partition, time),  # noqa: PLW0108
        )
        self._ownership = LogOwnership(
            limited_log=self.limited_log,
            entity_configs=member.entity_configs,
            links=self.links,
            logs=self.logs,
            loop=self.loop,
            metadata=self.metadata,
            node_id=self.node_id,
            replicas=self.replicas,
            topic_configs=member.topic_configs,
            zookeeper=self.zookeeper,
        )
        await self._ownership.start(self._machine)
        if config.tiers.remote_log_storage_system_enable:
            # Imported here because most brokers start sooner without it.
            from corral.kafka.tiers.tiers import Tiers

            directory = next(each.path for each in self.logs.directories if each.failure is None)
            self.tiers = self._reconfigurer.tiers = Tiers(
                self._reconfigurer.tier_settings,
                self.replicas,
                directory,
                self._machine,
                self.loop,
                self.limited_log,
                self._describe_topic,
            )
            await self.tiers.start(self.logs, self.zookeeper)
        elif any(opened.config.remote_storage_enable for _, opened in self.logs):
            log.error(
                "topics have tiered storage, but this broker does not (remote.log.storage.system.enable): consumers "
                "cannot read their remote segments while it leads"
            )
        self.logs.on_flushed = self.replicas.log_flushed
        self.logs.on_shortened = self.replicas.log_shortened
        self.logs.on_closed = self.replicas.log_closed
        self.logs.on_available = self._request_roles
        self.logs.start(self.loop)
        self.member.topic_configs.on_change(self._reconfigurer.configure_topic)
        self.member.topic_configs.on_change(lambda topic: self.isr_requests.release_elrs(self.replicas.of_topic(topic)))
        self.member.entity_configs.on_change(self.throttling.configure)
        self.member.entity_configs.on_change(self._connection_rates.configure)

    def _describe_topic(self, topic: str) -> StoredTopic:
        """What is needed to create a topic again."""
        from corral.kafka.tiers.contents import StoredTopic

        partition = self.metadata.partition(topic, 0)
        replicas = 1 if partition is None else len(partition.replicas)
        return StoredTopic(
            self.metadata.partition_count(topic), replicas, self.member.topic_configs.of_topics.get(topic, {})
        )

    async def _join(self) -> None:
        """Become a member of the cluster, and serve clients."""
        member = self.member
        self._transactions = Transactions(
            settings=self.config.transactions,
            machine=self._machine,
            groups=self.groups,
            links=self.links,
            logs=self.logs,
            loop=self.loop,
            metadata=self.metadata,
            node_id=self.node_id,
            replicas=self.replicas,
            zookeeper=self.zookeeper,
        )
        self.transactions = self._transactions.coordinator
        self._controller_messages = ControllerMessages(
            self.groups, self.metadata, self._ownership, self.replicas, self.share_groups, self.tiers
        )
        member.create_controller(self.endpoints, self.config.broker_rack, self._send_as_controller, self.links.ask)
        self.controller = member.controller
        self.logs.on_space = lambda: self.controller.report_space(is_full=bool(self.logs.full_directories))
        self.logs.on_space()
        self.coordinator_topics = CoordinatorTopics(self.limited_log, self.metadata, member.topics)
        self._log_offsets = LogOffsetHandlers(self.batch_work, self.loop, self.metadata, self.replicas, self.tiers)
        self._offset_search = OffsetSearch(self.links, self._log_offsets, self.metadata, self.node_id)
        await self._serve()
        try:
            await self._register()
            await member.topics.wait_until(lambda: self.metadata.is_alive(self.node_id), _JOIN_WAIT_MS)
            await member.peers.settled()
        except (Exception, asyncio.CancelledError):
            # The controller and the fetchers may run already.
            await self.crash()
            raise
        self._transactions.producer_ids.stock_up()
        self.socket_server.open_to_clients(self.controller.advertise)

    async def _register(self) -> None:
        """A node that was killed and has new addresses waits until its old session has expired (KIP-631).

        If it ended instead, its controller would end too, and without a quorum no session expires.
        """
        patience_ms = 0 if self.config.node is None else 2 * self.config.zookeeper.zookeeper_session_timeout_ms
        backoff = loop_backoff(_REGISTRATION_RETRY_S, timeout_s=patience_ms / 1000)
        while True:
            try:
                return await self.member.join()
            except DuplicateBrokerError as error:
                if backoff.expired:
                    raise
                self.limited_log.warn("duplicate", "waiting for an earlier session to expire: %s", error)
            await asyncio.sleep(backoff.next())

    async def _serve(self) -> None:
        """Connect the listeners to the handlers."""
        produce = ProduceContext(
            authorizer=self.authorizer,
            batch_work=self.batch_work,
            clock=self.clock,
            loop=self.loop,
            metadata=self.metadata,
            replicas=self.replicas,
            request_times=self.request_times,
            throttling=self.throttling,
            traffic=self.traffic,
            transaction_admission=self._transactions.admission,
        )
        fetch = FetchContext(
            authorizer=self.authorizer,
            clock=self.clock,
            fetch_sessions=self.fetch_sessions,
            isr_requests=self.isr_requests,
            loop=self.loop,
            metadata=self.metadata,
            replicas=self.replicas,
            replication_quotas=self.replication_quotas,
            request_times=self.request_times,
            throttling=self.throttling,
            tiers=self.tiers,
            traffic=self.traffic,
            fetch_max_bytes=self.config.fetch.fetch_max_bytes,
        )
        commits = CommitContext(
            authorizer=self.authorizer,
            clock=self.clock,
            groups=self.groups,
            journal=self._offsets_journal,
            metadata=self.metadata,
            replicas=self.replicas,
            request_times=self.request_times,
            throttling=self.throttling,
        )
        handlers = build_handlers(
            config=self.config,
            machine=self._machine,
            loop=self.loop,
            zookeeper=self.zookeeper,
            quorum=self.quorum,
            member=self.member,
            links=self.links,
            logs=self.logs,
            replicas=self.replicas,
            tiers=self.tiers,
            groups=self.groups,
            share=self.share_groups,
            transactions=self._transactions,
            coordinator_topics=self.coordinator_topics,
            controller_messages=self._controller_messages,
            dynamic_configs=self.dynamic_configs,
            log_offsets=self._log_offsets,
            offset_search=self._offset_search,
            authorizer=self.authorizer,
            acls=self.acls,
            tokens=self.tokens,
            throttling=self.throttling,
            limited_log=self.limited_log,
        )
        self.dispatcher = Dispatcher(
            table=handlers,
            versions=VERSIONS,
            produce_context=produce,
            fetch_context=fetch,
            authorizer=self.authorizer,
            clock=self.clock,
            self_fencing=self.self_fencing,
            metadata=self.metadata,
            request_times=self.request_times,
            throttling=self.throttling,
            commits=commits,
        )
        await self.socket_server.accept(self.dispatcher, self.share_groups.disconnected)

    def _log_config(self, topic: str) -> LogConfig:
        return self.member.topic_configs[topic]

    def _directory_failed(self, path: Path, partitions: Sequence[PartitionKey]) -> None:
        """The disk of a log directory has failed. Without another one the broker ends."""
        self.replicas.go_offline(partitions)
        failures = [directory.failure for directory in self.logs.directories]
        if all(failures):
            self._fail(failures[0])
        else:
            self._request_roles()

    def _fail(self, error: StorageError | None) -> None:
        self.failed = error
        self.stopped.set()

    def _request_roles(self) -> None:
        """Let the controller send the roles of all replicas again. It learns from the responses which are offline."""
        self._report = self.loop.create_task(self.member.report_failed_directory())

    def _send_as_controller(self, broker_id: int, request: Message, done: Callable[[Message | None], None]) -> None:
        if broker_id == self.node_id:
            self._controller_messages.apply(request, done)
        else:
            self.controller_channel.send(broker_id, request, done)

    async def stop(self) -> None:
        """End cleanly, after other brokers have taken over."""
        self.is_started, self.is_stopping = False, True
        await ControlledShutdown(
            self.controller, self.config.controller, self.links, self.metadata, self.node_id, self.zookeeper
        ).run()
        await self.controller_channel.drained()
        await self.member.withdraw()
        if self.tiers is not None:
            await self.tiers.release()
        await self._leave()
        await self.socket_server.close_listeners()
        self.connections.close_all()
        await self._restore_detector.record_stop()
        self.logs.end_work()
        broker_epoch = self.controller.broker_epoch
        # The coordination service may run on the same event loop.
        await self._machine.run_aside(lambda: self.logs.close(broker_epoch))

    async def crash(self) -> None:
        """End as if the process were killed: answer no request and write nothing more."""
        for connection in list(self.connections):
            connection.abort()
        await self.socket_server.close_listeners()
        self.connections.close_all()
        await self._leave()
        self.logs.abandon()

    async def _leave(self) -> None:
        """Act on neither changes of the cluster nor timers any more."""
        self.threads.close()
        if self.tiers is not None:
            await self.tiers.stop()
        await self.member.leave()
        self._restore_detector.close()
        self._ownership.close()
        if self.acls is not None:
            await self.acls.stop()
        if self.tokens is not None:
            await self.tokens.stop()
        self.zookeeper.off_state(self.self_fencing.state_changed)
        self.self_fencing.close()
        self._isr_expiry.close()
        self.isr_requests.close()
        self.fetchers.close()
        self.scrubber.close()
        self.controller_channel.close()
        self.links.close()
        self._group_loader.stop()
        self._group_timer.stop()
        self.share_groups.stop()
        self._transactions.close()
        await self.socket_server.stop_authentication()
        self.batch_work.close()
