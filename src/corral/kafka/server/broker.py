"""One broker: what handlers of requests find in one place, and its start and stop."""

from __future__ import annotations

import asyncio
import functools
import logging
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.client import Client
from corral.kafka.client.authentication import make_authenticator
from corral.kafka.client.links import Address, Links
from corral.kafka.controller.channel import Deliveries
from corral.kafka.controller.lost_disks import wait_for_other_leaders
from corral.kafka.controller.member import ClusterMember
from corral.kafka.groups.coordinator import GroupCoordinator
from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.dirs.manager import LogManager
from corral.kafka.metadata.cache import COMPLETE, deleted_topics
from corral.kafka.metadata.internal_topics import OFFSETS, fill_in_share_state
from corral.kafka.metadata.producer_ids import ProducerIds
from corral.kafka.metadata.registration import propose_cluster_id
from corral.kafka.metadata.znodes import Endpoint
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.brokers import (
    LeaderAndIsrRequest,
    StopReplicaRequest,
    UpdateMetadataRequest,
    UpdateMetadataResponse,
)
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest
from corral.kafka.protocol.primitives import NO_UUID
from corral.kafka.protocol.schema import Message
from corral.kafka.quotas.throttling import Throttling
from corral.kafka.replication.fetcher import Fetchers
from corral.kafka.replication.isr_requests import IsrRequests
from corral.kafka.replication.journal import JournalLoader, TopicJournal
from corral.kafka.replication.partition import Partition
from corral.kafka.replication.quotas import ReplicationQuotas
from corral.kafka.replication.replicas import Replicas
from corral.kafka.replication.settings import RACK_AWARE
from corral.kafka.security.acl_store import AclStore
from corral.kafka.security.authorizer import Authorizer, RefusedHandshakes, note_refused_client
from corral.kafka.security.delegation_tokens import DelegationTokens
from corral.kafka.server.config.addresses import ANY_HOSTS
from corral.kafka.server.config.model import BrokerConfig
from corral.kafka.server.config.principal_rules import KEY, map_name, parse_rules
from corral.kafka.server.config.tls import principal_rules_of
from corral.kafka.server.dynamic_configs import DynamicConfigs, Reconfiguration
from corral.kafka.server.fetch.sessions import FetchSessions
from corral.kafka.server.group_configs import group_entity
from corral.kafka.server.log_ownership import LogOwnership
from corral.kafka.server.metrics.requests import RequestMetrics
from corral.kafka.server.metrics.traffic import Traffic
from corral.kafka.server.network.authentication import Logins
from corral.kafka.server.network.connection import Answer, Connection, ProduceAgain, ProduceRun
from corral.kafka.server.network.connection_rates import ConnectionRates
from corral.kafka.server.network.connections import Connections
from corral.kafka.server.network.listener_security import ListenerSecurity
from corral.kafka.server.network.receive_buffers import ReceiveBuffers
from corral.kafka.server.produce.batch_work import BatchWork
from corral.kafka.server.produce.handler import produce_again, produce_run
from corral.kafka.server.produce.transaction_admission import TransactionAdmission
from corral.kafka.server.requests.dispatch import Dispatcher, load_handlers
from corral.kafka.server.self_fencing import Isolation
from corral.kafka.server.share_groups import ShareGroups
from corral.kafka.server.shutdown import hand_over
from corral.kafka.server.timer import Timer
from corral.kafka.server.transactions import start_transactions
from corral.kafka.transactions.coordinator import TransactionCoordinator
from corral.system.errors import StorageError
from corral.system.host import Machine
from corral.system.net.listeners import Listener, close_listeners, listen
from corral.system.repeated_warnings import Complaints
from corral.system.tls.contexts import subject_name

if TYPE_CHECKING:
    from corral.kafka.tiers.contents import StoredTopic
    from corral.kafka.tiers.tiers import Tiers
    from corral.system.tls.handshakes import Handshakes

log = logging.getLogger(__name__)

_BACKLOG_MIN: Final = 1024
"""Clients that connect while the queue of a listener is full try again after a second, and a long queue is free."""
_DURING_START: Final = frozenset(
    {api.API_KEY for api in (LeaderAndIsrRequest, UpdateMetadataRequest, StopReplicaRequest, ApiVersionsRequest)}
)
"""What the controller sends. Other requests wait until the broker knows its cluster."""
_ISR_CHECKS_AT_ONCE: Final = 200
"""Partitions whose replicas are checked between two turns of the event loop: less than a millisecond of work."""
_JOIN_WAIT_MS: Final = 10_000
"""How long a start waits until the controller has announced this broker."""


class Broker:
    """The parts of a running broker."""

    def __init__(self, config: BrokerConfig, zookeeper: Client, machine: Machine | None = None) -> None:
        """``zookeeper`` must be connected before the start, and closed after the stop."""
        machine = machine or Machine()
        self.config = config
        self.clock = machine.clock
        self.stopped = asyncio.Event()
        self.is_started = False
        """Whether clients are served."""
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
            config_of=lambda topic: self.member.topic_configs[topic],
            on_failure=self._directory_failed,
            settings=config.logs,
            machine=machine,
        )
        self.replicas = Replicas(config.broker_id, self.logs, self.clock)
        self.batch_work = BatchWork(machine)
        self.replication_quotas = ReplicationQuotas(config.replication_quotas, self.clock)
        self.tiers: Tiers | None = None
        """Set by the start if the broker has tiered storage."""
        self.traffic = Traffic(self.replicas)
        self.request_times = RequestMetrics()
        self.replicas.tells_followers = config.replication.replica_selector_class == RACK_AWARE
        self.groups = GroupCoordinator(
            config.groups,
            TopicJournal(OFFSETS, self.replicas, self.clock, config.groups.offsets_commit_timeout_ms),
            self.metadata,
            machine.chance,
            machine.clock.wall_ms,
            lambda group_id: self.member.entity_configs[group_entity(group_id)],
        )
        self._group_timer = Timer(self.groups.timers, self.clock)
        self.share_groups = ShareGroups(self)
        self.transactions: TransactionCoordinator
        """Set by the start, as are the next two."""
        self.transaction_admission: TransactionAdmission
        self.producer_ids: ProducerIds
        self.isr_requests: IsrRequests
        """Set by the start."""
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
        self.nonce = machine.nonce
        """Returns a new text of 40 hexadecimal digits that nobody can guess."""
        self.dispatcher = Dispatcher(self, load_handlers())
        self.produce_again: ProduceAgain = functools.partial(produce_again, self)
        self.produce_run: ProduceRun = functools.partial(produce_run, self)
        self.buffers = ReceiveBuffers()
        self.request_bytes_max = config.network.socket_request_max_bytes
        self._machine = machine
        self._advertised = config.network.advertised_addresses
        self._tier_settings = config.tiers
        self.endpoints: tuple[Endpoint, ...] = ()
        """The addresses that Metadata responses contain, once the broker has started."""
        self._listeners: dict[str, Listener] = {}
        self._early: list[tuple[Answer, bytes]] | None = []
        """Requests that arrived before the controller had announced this broker; None afterwards."""
        self.complaints = Complaints(self.clock)
        self._connection_rates = ConnectionRates(config.quotas, self.clock)
        self.connections = Connections(config.network, self.complaints, self._connection_rates)
        self._refused_handshakes = RefusedHandshakes(self.clock)
        self.security = ListenerSecurity(config)
        self.dynamic_configs = DynamicConfigs(config, self.member.entity_configs, self.security, self._reconfigure)
        self._principal_rules = {
            address.listener: parse_rules(principal_rules_of(address.listener, config.tls, config.texts))
            for address in config.network.addresses
        }
        self._logins = {
            address.listener: Logins(
                mechanisms,
                config.authentication,
                self.member.entity_configs,
                self._handle_login,
                self.complaints,
                machine,
                self.tokens,
            )
            for address in config.network.addresses
            if (mechanisms := config.mechanisms(address.listener))
        }
        """By listener, where clients have to log in."""

    @property
    def node_id(self) -> int:
        """The id of this broker, once it has started."""
        return self.member.broker_id

    @property
    def port(self) -> int:
        """The port of the first listener."""
        return next(iter(self._listeners.values())).port

    def now_ms(self) -> int:
        """Milliseconds since the epoch."""
        return self.clock.wall_ms()

    def absence_error(self, topic: str, partition: int, topic_id: bytes = NO_UUID) -> ErrorCode:
        """Why this broker has no replica of a partition. ``topic`` is empty if no topic has the id."""
        if not topic and topic_id != NO_UUID:
            return ErrorCode.UNKNOWN_TOPIC_ID
        if self.replicas.is_offline(topic, partition):
            return ErrorCode.KAFKA_STORAGE_ERROR
        is_elsewhere = self.metadata.partition(topic, partition) is not None
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if is_elsewhere else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    async def start(self) -> None:
        """Return once clients can connect. Raises StorageError, OSError, ConfigError."""
        self.loop = asyncio.get_running_loop()
        self._connect_to_others()
        JournalLoader(OFFSETS, self.replicas, self.groups, self.loop.call_soon, self.clock)
        self.groups.timers.on_earlier_deadline = self._group_timer.update
        self.metadata.on_update(self.groups.topics_changed)
        self.share_groups.start()
        config = self.config
        backlog = max(config.network.socket_listen_backlog_size, _BACKLOG_MIN)
        try:
            for address in config.network.addresses:
                listener = await listen(self._machine, address.host, address.port, backlog=backlog)
                self._listeners[address.listener] = listener
            for logins in self._logins.values():
                await logins.start()
            await self._join()
        except BaseException:
            await close_listeners(tuple(self._listeners.values()))
            for logins in self._logins.values():
                await logins.stop()
            self.logs.abandon()
            raise
        self.is_started = True

    def _connect_to_others(self) -> None:
        """Prepare what speaks to other brokers. Connections are opened when there is something to send."""
        settings = self.config.replication
        listener = self.config.network.inter_broker_listener

        def address(broker_id: int) -> Address | None:
            endpoint = self.metadata.endpoint(broker_id, listener)
            return None if endpoint is None else (endpoint.host, endpoint.port)

        def identity() -> tuple[int, int]:
            return self.node_id, self.member.controller.broker_epoch

        client_id = f"broker-{self.config.broker_id}"
        mechanism = self.config.own_mechanism()
        login = None if mechanism is None else make_authenticator(mechanism, self._machine)
        tls = self.security.to_brokers
        self.links = Links(address, client_id, settings.replica_socket_timeout_ms / 1000, login, tls)
        self.deliveries = Deliveries(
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
        self.isr_requests = IsrRequests(
            lambda use: self.links.to(self.metadata.controller_id).connect(use),
            identity,
            self.loop.call_later,
            self.clock,
        )
        self.metadata.on_update(lambda: self.replicas.set_live_brokers(self.metadata.brokers.keys()))
        self.isolation = Isolation(
            self.replicas,
            self.metadata,
            self.fetch_sessions.followers_ms,
            settings.replica_fetch_wait_max_ms,
            self.clock,
            self.loop.call_later,
        )
        self.member.zookeeper.on_state(self.isolation.state_changed)
        self._schedule_isr_check()

    def _schedule_isr_check(self) -> None:
        """Look now and then for replicas that do not keep up."""
        lag_max_ms = self.config.replication.replica_lag_time_max_ms
        self._isr_check: asyncio.Handle = self.loop.call_later(lag_max_ms / 2000, self._check_isr, None)

    def _check_isr(self, partitions: Iterator[Partition] | None) -> None:
        """Check some partitions, and the rest of them after what clients have sent meanwhile."""
        if partitions is None:
            partitions = iter(self.replicas)
        lag_max_ms = self.config.replication.replica_lag_time_max_ms
        now_ms = self.clock.monotonic_ms()
        checked = 0
        for partition in islice(partitions, _ISR_CHECKS_AT_ONCE):
            checked += 1
            if partition.drop_laggards(now_ms, lag_max_ms):
                self.isr_requests.submit(partition)
        if checked == _ISR_CHECKS_AT_ONCE:
            self._isr_check = self.loop.call_soon(self._check_isr, partitions)
        else:
            self._schedule_isr_check()

    async def _join(self) -> None:
        """Become a member of the cluster, and serve clients."""
        await self._open_logs()
        self._end_transactions = start_transactions(self, self.config.transactions)
        self.endpoints = self._find_endpoints()
        for name, listener in self._listeners.items():
            await listener.serve(lambda name=name: Connection(self, name), self._handshakes(name))  # type: ignore[misc]
        await self.member.join(self.endpoints, self.config.broker_rack, self.send_to_broker)
        await self.member.topics.wait_until(lambda: self.metadata.is_alive(self.node_id), _JOIN_WAIT_MS)
        await self.member.peers.settled()
        self.producer_ids.stock_up()
        early, self._early = self._early or [], None
        # advertised.listeners may have changed since the registration began.
        self.member.controller.advertise(self.endpoints)
        for answer, data in early:
            if not answer.connection.is_closed:
                self.dispatcher.handle(answer, memoryview(data), 0, len(data))

    def _handshakes(self, listener: str) -> Handshakes | None:
        """What secures the connections of a listener."""
        contexts = self.security.of(listener)
        if contexts is None:
            return None
        # Imported here because most brokers start sooner without it.
        from corral.system.tls.handshakes import Handshakes

        # Brokers notice the end of others by connections on which they send nothing.
        max_idle_ms = self.config.network.connections_max_idle_ms
        max_idle_s = max_idle_ms / 1000 if max_idle_ms >= 0 else None
        return Handshakes(
            contexts,
            self.complaints,
            max_idle_s=max_idle_s,
            note_refusal=lambda host, reason: self._refused_handshakes.note(host, listener, reason),
        )

    async def _open_logs(self) -> None:
        """Find the ids of broker and cluster, and open the logs. That takes long after a crash."""
        config = self.config
        identities = read_identities(config.storage.directories)
        stored = next(filter(None, identities), None)
        if config.cluster_id is not None and stored is None:
            await propose_cluster_id(self.member.zookeeper, config.cluster_id)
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
        if None in identities:
            configs = self.member.topic_configs
            await wait_for_other_leaders(
                self.member.zookeeper,
                self.node_id,
                config.storage.directories,
                lambda topic: configs[topic].unclean_leader_election_enable,
                config.zookeeper.zookeeper_session_timeout_ms / 1000,
            )
        await self._machine.run_aside(lambda: self.logs.open(self.node_id, self.member.cluster_id))
        self._ownership = LogOwnership(self)
        if config.tiers.remote_log_storage_system_enable:
            # Imported here because most brokers start sooner without it.
            from corral.kafka.tiers.tiers import Tiers

            directory = next(each.path for each in self.logs.directories if each.failure is None)
            self.tiers = Tiers(
                self._tier_settings,
                self.replicas,
                directory,
                self._machine,
                self.loop,
                self.complaints,
                self._describe_topic,
            )
            await self.tiers.start(self.logs, self.member.zookeeper)
        elif any(opened.config.remote_storage_enable for _, opened in self.logs):
            log.error(
                "topics have tiered storage, but this broker does not (remote.log.storage.system.enable): consumers "
                "cannot read their old records while it leads"
            )
        self.logs.on_flushed = self.replicas.log_flushed
        self.logs.on_shortened = self.replicas.log_shortened
        self.logs.on_closed = self.replicas.log_closed
        self.logs.on_available = self._request_roles
        self.logs.start(self.loop)
        self.member.topic_configs.on_change(self._configure_logs)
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

    def _reconfigure(self, settings: Reconfiguration) -> None:
        """Follow the dynamic settings of the broker. Those for topics and for TLS go other ways."""
        self.connections.configure(settings.network, settings.listener_limits)
        self.logs.settings = settings.logs
        self.logs.cordoned = settings.storage.cordoned
        self.fetchers.configure(settings.replication)
        self.replication_quotas.configure(settings.replication_quotas)
        self._tier_settings = settings.tiers
        if self.tiers is not None:
            self.tiers.configure(settings.tiers)
        if settings.network.advertised_addresses != self._advertised:
            self._advertised = settings.network.advertised_addresses
            self.endpoints = self._find_endpoints()
            if self._early is None:
                self.member.controller.advertise(self.endpoints)

    def _configure_logs(self, changed: str | None) -> None:
        """Give the logs of a topic its new settings; None: the defaults of all topics have changed."""
        for (topic, _), opened in self.logs:
            if changed in (None, topic):
                opened.config = self.member.topic_configs[topic]
        if self.tiers is not None:
            self.tiers.topic_configured(changed)

    def _directory_failed(self, path: Path, partitions: Sequence[tuple[str, int]]) -> None:
        """The disk of a log directory has failed. Without another one the broker ends."""
        self.replicas.go_offline(partitions)
        failures = [directory.failure for directory in self.logs.directories]
        if all(failures):
            self.failed = failures[0]
            self.stopped.set()
        else:
            self._request_roles()

    def _request_roles(self) -> None:
        """Let the controller send the roles of all replicas again. It learns from the responses which are offline."""
        self._report = self.loop.create_task(self.member.report_failed_directory())

    def _find_endpoints(self) -> tuple[Endpoint, ...]:
        network = self.config.network
        endpoints = []
        for address in self._advertised:
            host = socket.getfqdn() if address.host in ANY_HOSTS else address.host
            port = address.port or self._listeners[address.listener].port
            endpoints.append(Endpoint(address.listener, network.protocol(address.listener), host, port))
        return tuple(endpoints)

    def send_to_broker(self, broker_id: int, request: Message, done: Callable[[Message | None], None]) -> None:
        """Deliver a message of the controller."""
        if broker_id != self.node_id:
            self.deliveries.send(broker_id, request, done)
        elif isinstance(request, LeaderAndIsrRequest):
            done(self.replicas.apply_leader_and_isr(request))
        elif isinstance(request, UpdateMetadataRequest):
            if request.controller_epoch < self.metadata.controller_epoch:
                done(UpdateMetadataResponse(error_code=ErrorCode.STALE_CONTROLLER_EPOCH))
                return
            if request.type == COMPLETE:
                self.replicas.remove_strays(request.topic_states)
            deleted = {topic for topic, _ in self.metadata.update(request)}
            deleted -= self.metadata.topics.keys()
            if deleted:
                self.groups.topics_deleted(deleted)
                self.share_groups.topics_deleted()
            if self.tiers is not None:
                topic_ids = {topic.topic_name: topic.topic_id for topic in request.topic_states}
                self.tiers.metadata_received(topic_ids, deleted_topics(request))
            if request.type == COMPLETE:
                self._ownership.review()
            done(UpdateMetadataResponse())
        elif isinstance(request, StopReplicaRequest):
            self._ownership.stop_replicas(request, done)

    async def stop(self) -> None:
        """End cleanly, after other brokers have taken over."""
        self.is_started = False
        await hand_over(self)
        await self.deliveries.drained()
        await self.member.withdraw()
        await self._leave()
        await close_listeners(tuple(self._listeners.values()))
        self.connections.close_all()
        self.logs.end_work()
        broker_epoch = self.member.controller.broker_epoch
        # The coordination service may run on the same event loop.
        await self._machine.run_aside(lambda: self.logs.close(broker_epoch))

    async def crash(self) -> None:
        """End as if the process were killed: answer no request and write nothing more."""
        for connection in list(self.connections):
            connection.abort()
        await close_listeners(tuple(self._listeners.values()))
        self.connections.close_all()
        await self._leave()
        self.logs.abandon()

    async def _leave(self) -> None:
        """Act on neither changes of the cluster nor timers any more."""
        if self.tiers is not None:
            await self.tiers.stop()
        await self.member.leave()
        self._ownership.close()
        if self.acls is not None:
            await self.acls.stop()
        if self.tokens is not None:
            await self.tokens.stop()
        self.member.zookeeper.off_state(self.isolation.state_changed)
        self.isolation.close()
        self._isr_check.cancel()
        self.fetchers.close()
        self.deliveries.close()
        self.links.close()
        self._group_timer.stop()
        self.share_groups.stop()
        self._end_transactions.close()
        for logins in self._logins.values():
            await logins.stop()
        self.batch_work.close()

    # What connections call

    def connected(self, connection: Connection) -> bool:
        """See :class:`~corral.kafka.server.network.connection.Service`."""
        logins = self._logins.get(connection.listener)
        certificate = connection.certificate
        if logins is not None:
            logins.begin(connection)
        elif certificate is not None:
            owner = subject_name(certificate)
            name = map_name(self._principal_rules[connection.listener], owner)
            if name is None:
                host = connection.client_host
                self.complaints.warn("principal", "%s is disconnected: no rule of %s matches %s", host, KEY, owner)
                note_refused_client(host, connection.listener, f"no rule of {KEY} matches {owner}")
                return False
            connection.principal = f"User:{name}"
        return self.connections.add(connection)

    def disconnected(self, connection: Connection) -> None:
        """See :class:`~corral.kafka.server.network.connection.Service`."""
        self.connections.remove(connection)
        self.share_groups.disconnected(connection)

    def _handle_login(self, answer: Answer, data: memoryview, start: int, end: int) -> None:
        """Handle a request of a login at once: other brokers log in before this one knows its cluster."""
        self.dispatcher.handle(answer, data, start, end)

    def handle(self, answer: Answer, data: memoryview, start: int, end: int) -> None:
        """See :class:`~corral.kafka.server.network.connection.Service`."""
        if self._early is None or int.from_bytes(data[start : start + 2]) in _DURING_START:
            self.dispatcher.handle(answer, data, start, end)
        else:
            self._early.append((answer, bytes(data[start:end])))
