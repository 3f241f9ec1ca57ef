"""Tiered storage of a broker: the partitions that have it, and the work that comes again and again."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.client import ClientClosedError, KeeperError
from corral.kafka.protocol.primitives import NO_UUID
from corral.kafka.tiers.contents import TOPIC, topic_folder
from corral.kafka.tiers.downloads import Downloads
from corral.kafka.tiers.leader import ABANDONED_MS, TierLeader
from corral.kafka.tiers.marker import MARKER_SEEN, MarkedStore
from corral.kafka.tiers.stores import StoreError, open_store
from corral.kafka.tiers.threads import Threads
from corral.kafka.tiers.tier import Tier, TierContext
from corral.system.errors import StorageError
from corral.system.metrics.rates import Rate

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
    from pathlib import Path
    from typing import Any

    from corral.client import Client
    from corral.kafka.log.dirs.manager import LogManager
    from corral.kafka.protocol.partitions import PartitionKey
    from corral.kafka.replication.partition import Partition
    from corral.kafka.replication.replicas import Replicas
    from corral.kafka.tiers.contents import StoredTopic
    from corral.kafka.tiers.settings import TierSettings
    from corral.system.host import Machine
    from corral.system.repeated_warnings import RateLimitedLog

log = logging.getLogger(__name__)

_RETRY_S: Final = 1.0
_PARTITIONS_AT_ONCE: Final = 50
"""Partitions that are checked in one turn of the event loop. Each takes about 20 µs if there is nothing to copy."""


class Tiers:
    """Begins with the first partition whose topic has ``remote.storage.enable``."""

    def __init__(
        self,
        settings: TierSettings,
        replicas: Replicas,
        directory: Path,
        machine: Machine,
        loop: asyncio.AbstractEventLoop,
        limited_log: RateLimitedLog,
        describe_topic: Callable[[str], StoredTopic],
    ) -> None:
        """``directory`` is a log directory of the broker, for what it reads from the store. :meth:`start` follows."""
        location = settings.remote_log_storage_location
        assert location is not None
        store = self._store = MarkedStore(open_store(location), location)
        self._zookeeper: Client | None = None
        """Set until the cluster has noted that the store has a marker."""
        self._announced: dict[str, bytes] = {}
        """Names and ids of the tiered topics that the controller has announced as deleted."""
        copiers = Threads(machine, loop, "copies of segments", settings.copiers)
        readers = Threads(machine, loop, "reads of remote segments", settings.remote_log_reader_threads)
        self.settings = settings
        self.context = TierContext(
            store,
            replicas.broker_id,
            settings,
            copiers,
            readers,
            Downloads(store, readers, directory, settings, machine.clock),
            Rate(
                settings.remote_log_manager_copy_quota_window_num,
                settings.remote_log_manager_copy_quota_window_size_seconds * 1000,
            ),
            machine.clock,
            machine.chance,
            limited_log,
            describe_topic,
            asyncio.Semaphore(settings.copiers),
        )
        self._machine = machine
        self._replicas = replicas
        self._loop = loop
        self._leaders: dict[PartitionKey, TierLeader] = {}
        """Also of partitions that this broker had, until their topics are deleted."""
        self._restoring: set[Partition] = set()
        """What this broker does not lead yet, because its files are lost."""
        self._tasks: set[asyncio.Task[None]] = set()
        replicas.on_leadership.append(self._leadership_changed)
        replicas.on_deleted.append(self._replica_deleted)
        self._cleaned_ms: int | None = None
        """When unfinished uploads were removed."""
        self._timer: asyncio.Handle = self._schedule()

    async def start(self, logs: LogManager, zookeeper: Client) -> None:
        """Find out what the store must have. Raises KeeperError."""
        self.context.is_known = logs.is_known
        self._store.expects_segments = any(
            opened.config.remote_storage_enable and opened.start_offset for _, opened in logs
        )
        self._store.is_marked = await zookeeper.exists(MARKER_SEEN) is not None
        self._zookeeper = None if self._store.is_marked else zookeeper
        self._begin(self._ask("use the store", self._store.check))

    def __iter__(self) -> Iterator[Tier]:
        return (leader.tier for leader in self._leaders.values() if not leader.tier.is_closed)

    def configure(self, settings: TierSettings) -> None:
        """Use other limits from now on."""
        self.settings = self.context.settings = settings
        self.context.downloads.configure(settings)

    def find(self, partition: Partition) -> Tier | None:
        """The remote log of a partition, if its topic has tiered storage."""
        leader = self._leaders.get((partition.topic, partition.index))
        return leader.tier if leader and leader.partition is partition and not leader.tier.is_closed else None

    # Work in the background

    def _schedule(self) -> asyncio.TimerHandle:
        return self._loop.call_later(self.settings.remote_log_manager_task_interval_ms / 1000, self._work)

    def _work(self, rest: Iterator[TierLeader] | None = None) -> None:
        """Look after some partitions, and the rest of them after what clients have sent meanwhile."""
        if rest is None:
            rest = iter([leader for leader in self._leaders.values() if not leader.tier.is_closed])
            self._remove_unfinished_uploads()
            self._begin(self._note_marker())
        some = tuple(islice(rest, _PARTITIONS_AT_ONCE))
        for leader in some:
            if leader.partition.is_leader:
                self._begin(leader.work())
        self._timer = self._loop.call_soon(self._work, rest) if some else self._schedule()

    async def _note_marker(self) -> None:
        """Note in the cluster that its store has a marker. If that fails, the next round does it."""
        if self._store.is_marked and self._zookeeper is not None:
            with suppress(KeeperError, ClientClosedError):
                await self._zookeeper.ensure(MARKER_SEEN)
                self._zookeeper = None

    def _remove_unfinished_uploads(self) -> None:
        """Object stores keep, and charge for, the parts of an upload that a killed broker has begun."""
        now_ms = self.context.clock.monotonic_ms()
        if self._cleaned_ms is None or now_ms - self._cleaned_ms > ABANDONED_MS:
            self._cleaned_ms = now_ms
            before_ms = self.context.clock.wall_ms() - ABANDONED_MS
            self._begin(
                self._ask("remove unfinished uploads", lambda: self.context.store.abandon_uploads("", before_ms))
            )

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("work on remote segments has failed", exc_info=error)

    def _delete_below(self, prefix: str, reason: str) -> Coroutine[Any, Any, None]:
        """Delete what nothing needs any more."""
        log.info("deleting %s in the store: %s", prefix, reason)
        return self._ask(f"delete {prefix} in the store", partial(self.context.store.delete_all, prefix))

    async def _ask(self, action: str, call: Callable[[], None]) -> None:
        """Call the store. A failure is no more than a warning."""
        try:
            await self.context.copiers.run(call)
        except StoreError as error:
            log.warning("cannot %s: %s", action, error)
        await self._note_marker()

    # Changes of partitions and topics

    def _leadership_changed(self, partition: Partition) -> None:
        key = partition.topic, partition.index
        leader = self._leaders.get(key)
        if partition.is_closed:
            if leader is not None:
                leader.tier.is_closed = True
            return
        if partition.is_leader and self._lacks_files(partition):
            self._replicas.resign(partition)
            if partition not in self._restoring:
                self._restoring.add(partition)
                self._begin(self._restore(partition))
            return
        if not partition.log.config.remote_storage_enable or partition.topic_id == NO_UUID:
            return
        if leader is None or leader.partition is not partition or leader.tier.is_closed:
            leader = self._leaders[key] = TierLeader(Tier(partition, self.context))
            partition.remote_log = leader.tier
        leader.leader_changed()
        if partition.is_leader:
            self._begin(leader.work())

    def _lacks_files(self, partition: Partition) -> bool:
        """Whether the store may have records of a partition that begins without any on this broker."""
        log = partition.log
        # The setting of a topic that is restored may arrive later than the order to lead it.
        return log.was_missing and not log.end_offset and not log.config.is_compacted and partition.topic_id != NO_UUID

    async def _restore(self, partition: Partition) -> None:
        """Look for older records before this broker leads a partition: new ones must not get their offsets."""
        tier = Tier(partition, self.context)
        while partition.has_resigned and self._lacks_files(partition):
            try:
                await tier.restore_log()
            except (StoreError, StorageError) as error:
                if not partition.log.config.remote_storage_enable:
                    # It is most unlikely that there is something.
                    partition.log.was_missing = False
                    break
                self.context.limited_log.warn(
                    "restore",
                    "%r has no leader until the store says whether it has older records: %s",
                    partition,
                    error,
                )
                await asyncio.sleep(_RETRY_S)
            else:
                partition.log.was_missing = False
        self._restoring.discard(partition)
        self._replicas.end_resignation(partition)

    def topic_configured(self, topic: str | None) -> None:
        """The settings of a topic have changed; None: the defaults of all topics."""
        for partition in self._replicas:
            if topic not in (None, partition.topic):
                continue
            config = partition.log.config
            tier = self.find(partition)
            if config.remote_storage_enable and tier is None:
                self._leadership_changed(partition)
            elif tier is not None and not config.remote_storage_enable:
                tier.is_closed = True
                tier.is_deleted = config.remote_log_delete_on_disable
                partition.remote_log = None
                partition.log.copied_end = 0
                log.info("%r has no tiered storage any more", partition)
                if config.remote_log_delete_on_disable and partition.is_leader:
                    self._begin(self._delete_below(tier.folder, "remote.log.delete.on.disable=true"))
                    if partition.index == 0:
                        name = f"{topic_folder(partition.topic, partition.topic_id)}{TOPIC}"
                        self._begin(self._ask(f"delete {name}", partial(self.context.store.delete, [name])))

    def metadata_received(self, topic_ids: Mapping[str, bytes], deleted: Collection[str]) -> None:
        """The controller has sent the metadata of topics, and says that some of them are gone.

        It says the same of a topic whose znode is lost. So nothing is deleted until StopReplica follows.
        """
        if self._announced:
            self._announced = {topic: known for topic, known in self._announced.items() if topic not in topic_ids}
        if deleted:
            tiered = {topic for topic, _ in self._leaders}
            self._announced.update((topic, topic_ids[topic]) for topic in deleted if topic in tiered)

    def _replica_deleted(self, topic: str) -> None:
        """Delete what the store has of a deleted topic. Each replica does so, because the others may not run."""
        topic_id = self._announced.pop(topic, None)
        if topic_id is None:
            return
        # The segments of an earlier topic with this name stay.
        keys = [
            key for key, leader in self._leaders.items() if key[0] == topic and leader.partition.topic_id == topic_id
        ]
        for key in keys:
            tier = self._leaders.pop(key).tier
            tier.is_closed = tier.is_deleted = True
        if keys:
            self._begin(self._delete_below(topic_folder(topic, topic_id), "the topic is deleted"))

    async def stop(self) -> None:
        """End all work. What is being copied is copied again after the next start."""
        self._timer.cancel()
        self._replicas.on_leadership.remove(self._leadership_changed)
        for task in tuple(self._tasks):
            task.cancel()
        await self._machine.run_aside(self.context.copiers.stop)
        await self._machine.run_aside(self.context.readers.stop)
        self.context.downloads.clear()
