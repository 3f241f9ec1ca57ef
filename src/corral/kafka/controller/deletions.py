"""Ends the deletion of topics without the brokers that do not respond, by leaving tombstones for them."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from corral.kafka.metadata.roster import read_roster
from corral.kafka.metadata.tombstones import write_tombstone
from corral.kafka.metadata.znodes import NO_GENERATION, known_broker_path
from corral.system.repeated_warnings import RateLimitedLog
from corral.system.turns import gather_in_turns

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.controller.cluster import Cluster
    from corral.kafka.controller.controller import Controller
    from corral.kafka.controller.topic_state import Topic
    from corral.system.clock import Clock

log: Final = logging.getLogger(__name__)

_RESPONSE_WAIT_MS: Final = 2000
"""How long a deletion waits for a registered broker. It may be frozen or cut off, or have a failed disk."""
_TOPIC_US: Final = 100


class Deletions:
    """See the module."""

    def __init__(self, controller: Controller, clock: Clock) -> None:
        self._controller = controller
        self._zookeeper = controller.zookeeper
        self._clock = clock
        self._limited_log = RateLimitedLog(clock, log)
        self._began_ms: dict[Topic, int] = {}

    async def advance(self, cluster: Cluster) -> bool:
        """Returns whether a deletion is under way. Raises KeeperError, NotControllerError."""
        now_ms = self._clock.monotonic_ms()
        deleting = [topic for topic in cluster.topics.values() if topic.is_deleting]
        self._began_ms = {topic: self._began_ms.get(topic, now_ms) for topic in deleting}
        responsive = {broker for broker in cluster.brokers if broker not in cluster.unreachable}
        absent: dict[Topic, set[int]] = {}
        for topic, began_ms in self._began_ms.items():
            awaited = {broker for _, broker in topic.undeleted or ()}
            if brokers := awaited - responsive if now_ms - began_ms < _RESPONSE_WAIT_MS else awaited:
                absent[topic] = brokers
        if absent:
            await self._go_on_without(cluster, absent)
        return bool(deleting)

    async def _go_on_without(self, cluster: Cluster, absent: Mapping[Topic, set[int]]) -> None:
        roster = await read_roster(self._zookeeper, cluster.brokers)
        roster |= {broker: live.registration for broker, live in cluster.brokers.items()}
        unregistered = {broker for broker, last in roster.items() if last is None}
        readers = {broker for broker, last in roster.items() if last and last.generation.number != NO_GENERATION}
        # Apache's broker would keep its old log, and refuse a new topic with the name. None runs among nodes.
        has_nodes = await self._zookeeper.exists(known_broker_path(cluster.controller_id)) is not None

        async def excuse(topic: Topic) -> None:
            excused = absent[topic] if has_nodes else absent[topic] & (readers | unregistered)
            for broker in sorted(absent[topic] - excused - cluster.brokers.keys()):
                self._limited_log.warn(
                    str(broker),
                    "the deletion of topic %s waits for broker %d, which has not run this version of Corral last. "
                    "Start it, or use `kafka-cluster.sh unregister` if it is gone for good",
                    *(topic.name, broker),
                )
            for broker in sorted(excused - unregistered):
                await write_tombstone(self._zookeeper, broker, topic.name, topic.topic_id)
                log.info("broker %d will delete its logs of topic %s when it is back", broker, topic.name)
            if excused:
                await self._controller.submit(partial(_stop_waiting, topic, excused))

        await gather_in_turns(excuse, absent, _TOPIC_US)


def _stop_waiting(topic: Topic, brokers: set[int], cluster: Cluster) -> None:
    if cluster.topics.get(topic.name) is topic and topic.undeleted:
        topic.undeleted = {(index, broker) for index, broker in topic.undeleted if broker not in brokers}
        cluster.delete_topic(topic.name)
