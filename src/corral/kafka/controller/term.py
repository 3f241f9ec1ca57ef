"""One term of a controller: it watches the znodes, feeds the state machine, and performs what that decides.

Everything happens in one task, one event after another, as in Kafka. What arrives meanwhile is handled together.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import repeat
from typing import Any, Final, TypeVar

from corral.client import Client, ConnectionLoss, NodeExistsError, NoNodeError, Znode
from corral.kafka.controller.cluster import Cluster
from corral.kafka.controller.reachability import Reachability
from corral.kafka.controller.recovery_log import log_unproven
from corral.kafka.controller.request_batch import LiveBroker
from corral.kafka.controller.store import Store
from corral.kafka.metadata.roster import stopped_brokers
from corral.kafka.metadata.znodes import (
    BROKERS,
    FEATURES,
    ISR_CHANGES,
    LOG_DIR_EVENTS,
    PREFERRED_ELECTIONS,
    REASSIGNMENTS,
    TOPIC_DELETIONS,
    TOPICS,
    PartitionState,
    Registration,
    TopicAssignment,
    ZnodeDataError,
    broker_path,
    decode_log_dir_event,
    decode_partition_replicas,
    decode_partitions,
    encode_features,
    state_path,
    topic_path,
)
from corral.kafka.protocol.partitions import PartitionKey
from corral.kafka.protocol.schema import Message
from corral.system.turns import Turn, in_turns, slices

log: Final = logging.getLogger(__name__)

_PARTITION_US: Final = 10
"""Estimated time to examine a partition, or to load its state."""
_EVENT_US: Final = 50
_READS_AT_ONCE: Final = 250

T = TypeVar("T")

Send = Callable[[int, Message, Callable[[Message | None], None]], None]
"""``send(broker_id, request, done)`` delivers LeaderAndIsr, UpdateMetadata or StopReplica to a broker.

``done`` gets the response, or None if the broker is gone. For the controller's own broker it is a plain call.
"""

Work = Callable[[], object]
"""A change of the cluster. If it returns an awaitable, that is awaited."""


class Term:
    """The time for which this broker is the controller, with one epoch."""

    def __init__(
        self,
        zookeeper: Client,
        cluster: Cluster,
        store: Store,
        send: Send,
        reachability: Reachability,
        *,
        allows_deletion: Callable[[], bool],
    ) -> None:
        self.cluster = cluster
        self._zookeeper = zookeeper
        self._store = store
        self._send = send
        self._allows_deletion = allows_deletion
        self._reachability = reachability
        self._is_over = False
        self._queue: asyncio.Queue[tuple[Work, asyncio.Future[Any] | None]] = asyncio.Queue()

    async def run(self) -> None:
        """Control the cluster until another broker does. Raises DeposedError, SessionExpired."""
        self._reachability.on_change = self._reachability_changed
        try:
            await self._load()
            await self._carry_out()
            while True:
                await self._next_events()
        finally:
            self._is_over = True
            while not self._queue.empty():
                _, waiting = self._queue.get_nowait()
                if waiting is not None:
                    waiting.cancel()

    async def submit(self, work: Callable[[], T], *, is_election: bool = False) -> T:
        """Do ``work`` between two events, and perform what the cluster decides then. Returns the result of ``work``.

        Raises CancelledError if the term ends before.
        """
        if self._is_over:
            raise asyncio.CancelledError
        waiting: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._queue.put_nowait((self._election(work) if is_election else work, waiting))
        return await waiting

    def _election(self, work: Work) -> Work:
        """Elections that somebody asks for choose among the replicas that are in sync according to the znodes.

        So whatever was decided before them is written first.
        """

        async def elect() -> object:
            await self._carry_out()
            return work()

        return elect

    def _later(self, work: Work) -> Callable[[object], None]:
        """A callback of a watch that queues ``work``."""
        return lambda _: self._queue.put_nowait((work, None))

    async def _next_events(self) -> None:
        events = [await self._queue.get()]
        while not self._queue.empty():
            events.append(self._queue.get_nowait())
        finished: list[tuple[asyncio.Future[Any], object]] = []
        try:
            async for work, waiting in in_turns(events, _EVENT_US):
                try:
                    result = work()
                    if inspect.isawaitable(result):
                        result = await result
                except ZnodeDataError as error:
                    log.warning("ignored: %s", error)
                    result = None
                if waiting is not None:
                    finished.append((waiting, result))
            await self._carry_out()
        except BaseException:
            for _, waiting in events:
                if waiting is not None:
                    waiting.cancel()
            raise
        for waiting, result in finished:
            if not waiting.done():
                waiting.set_result(result)

    async def _carry_out(self) -> None:
        """Write and send until nothing is left to do."""
        while True:
            # The writes come first, so that a new controller does not announce what it is about to change.
            writes = [write async for write in in_turns(self.cluster.examine(), _PARTITION_US) if write is not None]
            if writes:
                await self._store.perform(writes, self.cluster)
                log_unproven(self.cluster.unproven)
                self.cluster.unproven.clear()
                await Turn().run(self.cluster.announce_assignments())
            for broker, message in self.cluster.take_messages():
                if broker != self.cluster.controller_id:
                    await Turn().run(message.encode_shared_in_steps(message.VERSIONS[-1]))
                self._deliver(broker, message)
                # A message to this broker is a call, which takes time: clients have their turn before the next one.
                await asyncio.sleep(0)
            if not writes:
                return

    def _deliver(self, broker: int, message: Message) -> None:
        def done(response: Message | None) -> None:
            if response is not None:
                self._queue.put_nowait((lambda: self.cluster.apply_response(broker, message, response), None))

        self._send(broker, message, done)

    # Reading znodes

    async def _load(self) -> None:
        # Brokers of Apache Kafka look there for the features of the cluster; the older ones know none.
        if await self._zookeeper.exists(FEATURES) is None:
            with suppress(NodeExistsError, ConnectionLoss):
                await self._zookeeper.create(FEATURES, encode_features({}))
        for path in (ISR_CHANGES, LOG_DIR_EVENTS):
            await self._delete_children(path, await self._zookeeper.get_children(path))
        await self._read_brokers()
        await self._read_topics()
        for read in (
            self._read_deletions,
            self._read_reassignments,
            self._read_preferred_elections,
            self._read_isr_changes,
            self._read_log_dir_events,
        ):
            try:
                await read()
            except ZnodeDataError as error:
                log.warning("ignored: %s", error)

    async def _read_brokers(self) -> None:
        names = await self._zookeeper.get_children(BROKERS, watch=self._later(self._read_brokers))
        known = self.cluster.brokers
        found = await asyncio.gather(*[self._read_broker(int(name)) for name in names if name.isdecimal()])
        brokers = {each.registration.broker_id: each for each in found if each is not None}
        restarted = {
            broker for broker, live in brokers.items() if broker in known and known[broker].epoch != live.epoch
        }
        if restarted:
            await self._replace_brokers({broker: live for broker, live in brokers.items() if broker not in restarted})
            await self._carry_out()
            # The watch on a registration is lost if it fired while the znode was gone.
            for broker in sorted(restarted):
                self._queue.put_nowait((partial(self._read_registration, broker), None))
        if brokers != known:
            await self._replace_brokers(dict(sorted(brokers.items())))
            self._watch_brokers()

    async def _replace_brokers(self, brokers: dict[int, LiveBroker]) -> None:
        await Turn().run(self.cluster.replace_brokers_in_steps(brokers))

    def _watch_brokers(self) -> None:
        """Look after the processes of the other brokers."""
        own_id = self.cluster.controller_id
        others = [live for broker, live in self.cluster.brokers.items() if broker != own_id]
        self._reachability.watch(others)
        for live in others:
            broker = live.registration.broker_id
            if self._reachability.has_ended(broker):
                # It was known before this term, or before another broker came.
                self.cluster.set_reachable(broker, is_reachable=False)

    def _reachability_changed(self, broker: int) -> None:
        def change() -> None:
            self.cluster.set_reachable(broker, is_reachable=not self._reachability.has_ended(broker))

        self._queue.put_nowait((change, None))

    async def _read_broker(self, broker: int) -> LiveBroker | None:
        # The registration of a broker changes when its listeners do.
        is_known = broker in self.cluster.brokers
        watch = None if is_known else self._later(lambda: self._read_registration(broker))
        found = await self._get(broker_path(broker), watch)
        try:
            return LiveBroker(Registration.decode(broker, found.data), found.stat.czxid) if found else None
        except ZnodeDataError as error:
            log.warning("broker ignored: %s", error)
            return None

    async def _read_registration(self, broker: int) -> None:
        watch = self._later(lambda: self._read_registration(broker))
        found = await self._get(broker_path(broker), watch)
        known = self.cluster.brokers.get(broker)
        if found is not None and known is not None and found.stat.czxid == known.epoch:
            live = LiveBroker(Registration.decode(broker, found.data), known.epoch)
            await self._replace_brokers({**self.cluster.brokers, broker: live})
            self._watch_brokers()

    async def _read_topics(self) -> None:
        names = set(await self._zookeeper.get_children(TOPICS, watch=self._later(self._read_topics)))
        async for gone in in_turns(sorted(self.cluster.topics.keys() - names), _EVENT_US):
            log.warning(
                "the znode of topic %s is gone without a deletion. Its logs stay:"
                " `corral recover BROKER_ARGUMENTS` makes a topic of them again",
                gone,
            )
            self.cluster.forget_topic(gone)
        for some in slices(sorted(names - self.cluster.topics.keys()), _READS_AT_ONCE):
            await self._read_assignments(some)

    async def _read_assignments(self, names: Sequence[str]) -> None:
        """Read the znodes of topics, and for new topics the states of their partitions."""
        watches = [self._later(partial(self._read_assignments, [name])) for name in names]
        znodes = await asyncio.gather(*map(self._get, map(topic_path, names), watches))
        new: list[PartitionKey] = []
        turn = Turn()
        for name, found in zip(names, znodes, strict=True):
            if found is None:
                continue
            try:
                assignment = TopicAssignment.decode(name, found.data)
            except ZnodeDataError as error:
                log.warning("topic ignored: %s", error)
                continue
            await turn.spend(_PARTITION_US * len(assignment.partitions))
            known = self.cluster.topics.get(name)
            if known is None or assignment.topic_id not in (None, known.topic_id):
                new += zip(repeat(name), assignment.partitions)
            self.cluster.replace_topic(name, assignment, found.stat.version)
        for some in slices(new, _READS_AT_ONCE):
            await self._read_states(some)

    async def _read_states(self, partitions: Sequence[PartitionKey]) -> None:
        """Load the states of those partitions that have one."""
        paths = [state_path(*each) for each in partitions]
        # There may be hundreds of thousands in all: without a task for each.
        found = await asyncio.gather(*map(self._zookeeper.get, paths), return_exceptions=True)
        for (name, partition), path, znode in zip(partitions, paths, found, strict=True):
            if isinstance(znode, NoNodeError):
                continue
            if not isinstance(znode, Znode):
                raise znode
            try:
                state = PartitionState.decode(path, znode.data)
            except ZnodeDataError as error:
                log.error("%s. The partition gets no other leader until another broker is the controller", error)  # noqa: TRY400
                self.cluster.leave_alone(name, partition)
            else:
                self.cluster.load_state(name, partition, state, znode.stat.version, znode.stat.mzxid)

    async def _get(self, path: str, watch: Callable[[object], None] | None = None) -> Znode | None:
        try:
            return await self._zookeeper.get(path, watch=watch)
        except NoNodeError:
            return None

    # Wishes that arrive as znodes

    async def _read_deletions(self) -> None:
        names = await self._zookeeper.get_children(TOPIC_DELETIONS, watch=self._later(self._read_deletions))
        async for name in in_turns(names, _PARTITION_US):
            if name not in self.cluster.topics:
                await self._read_assignments([name])
            if self._allows_deletion() and name in self.cluster.topics:
                if not self.cluster.topics[name].is_deleting:
                    log.info("deleting topic %s, as %s/%s orders", name, TOPIC_DELETIONS, name)
                self.cluster.delete_topic(name)
            else:
                log.warning("topic %s is not deleted: it does not exist, or delete.topic.enable is false", name)
                await self._delete_children(TOPIC_DELETIONS, [name])

    async def _read_reassignments(self) -> None:
        found = await self._take(REASSIGNMENTS, self._read_reassignments)
        stopped = await stopped_brokers(self._zookeeper, self.cluster.brokers) if found else {}
        for (topic, partition), replicas in (decode_partition_replicas(found) if found else {}).items():
            error, message = self.cluster.reassign(topic, partition, replicas, stopped)
            if error:
                log.warning("%s-%d is not reassigned: %s", topic, partition, message or error.name)

    async def _read_preferred_elections(self) -> None:
        found = await self._take(PREFERRED_ELECTIONS, self._read_preferred_elections)
        partitions = decode_partitions(PREFERRED_ELECTIONS, found) if found else []
        if partitions:
            await self._carry_out()
        for topic, partition in partitions:
            self.cluster.elect_preferred(topic, partition)

    async def _take(self, path: str, again: Work) -> bytes | None:
        """Read and delete a znode in which an older tool has left a request."""
        if await self._zookeeper.exists(path, watch=self._later(again)) is None:
            return None
        found = await self._get(path)
        with suppress(NoNodeError, ConnectionLoss):
            await self._zookeeper.delete(path)
        return found.data if found else None

    async def _read_isr_changes(self) -> None:
        """Leaders of Kafka before 2.7 write the ISR themselves, and say so here."""
        names = await self._zookeeper.get_children(ISR_CHANGES, watch=self._later(self._read_isr_changes))
        for name in names:
            if found := await self._get(f"{ISR_CHANGES}/{name}"):
                await self._reload_states(decode_partitions(ISR_CHANGES, found.data))
        await self._delete_children(ISR_CHANGES, names)

    async def _reload_states(self, partitions: list[PartitionKey]) -> None:
        for topic, partition in partitions:
            path = state_path(topic, partition)
            if topic in self.cluster.topics and (found := await self._get(path)):
                state = PartitionState.decode(path, found.data)
                self.cluster.load_state(topic, partition, state, found.stat.version)

    async def _read_log_dir_events(self) -> None:
        names = await self._zookeeper.get_children(LOG_DIR_EVENTS, watch=self._later(self._read_log_dir_events))
        for name in names:
            if found := await self._get(f"{LOG_DIR_EVENTS}/{name}"):
                self.cluster.check_replicas(decode_log_dir_event(found.data))
        await self._delete_children(LOG_DIR_EVENTS, names)

    async def _delete_children(self, path: str, names: list[str]) -> None:
        deletions = [self._zookeeper.delete(f"{path}/{name}") for name in names]
        await asyncio.gather(*deletions, return_exceptions=True)
