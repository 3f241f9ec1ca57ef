"""Three brokers as one cluster: where partitions are led, and how long none accepts a record after a kill."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.harness.bench import Bench
from bench.harness.brokers import Broker, BrokerSide, ask, running_brokers, until
from corral.kafka.protocol.messages.cluster import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)

SIZE = 3
SESSION_MS = 6000


class BrokerCluster:
    """Running brokers, by id."""

    def __init__(self, brokers: list[Broker]) -> None:
        self.brokers = dict(enumerate(brokers, 1))

    @property
    def pids(self) -> list[int]:
        return [broker.process.pid for broker in self.brokers.values()]

    def controller(self) -> int:
        """The id of the controller."""
        return self._metadata([]).controller_id

    def wait_until_complete(self) -> None:
        """Return when every broker knows all others."""
        until(lambda: all(len(self._metadata([], each).brokers) == SIZE for each in self.brokers))

    def create_topic(self, name: str, partitions: int) -> list[int]:
        """Create a topic with a replica on each broker. Returns the leaders once they accept records."""
        self.brokers[self.controller()].create_topic(name, partitions, SIZE)

        def leaders() -> list[int] | None:
            found = sorted(self._topic(name).partitions, key=lambda each: each.partition_index)
            is_ready = len(found) == partitions and all(len(each.isr_nodes) == SIZE for each in found)
            return [each.leader_id for each in found] if is_ready else None

        found = until(leaders)
        # The leaders may know of their role later than others.
        until(lambda: all(self.brokers[leader].accepts(name, index) for index, leader in enumerate(found)))
        return found

    def addresses(self, broker_ids: list[int]) -> str:
        """As `kafkaload` wants them."""
        return ",".join(self.brokers[broker_id].address for broker_id in broker_ids)

    def kill(self, broker_id: int, topic: str, partition: int) -> float:
        """Kill a leader. Returns the seconds until another broker has acknowledged a record for its partition."""

        def state() -> MetadataResponsePartition:
            # Apache's brokers list the partitions of a topic in any order.
            return next(each for each in self._topic(topic).partitions if each.partition_index == partition)

        def is_acknowledged() -> bool:
            leader = self.brokers.get(state().leader_id)
            return leader is not None and leader.accepts(topic, partition)

        # On a busy machine a follower may have been too slow. Without it nobody could lead.
        until(lambda: len(state().isr_nodes) == len(self.brokers))
        killed = self.brokers.pop(broker_id)
        begun_s = time.monotonic()
        killed.process.kill()
        until(is_acknowledged)
        return time.monotonic() - begun_s

    def _metadata(self, topics: list[MetadataRequestTopic], broker_id: int | None = None) -> MetadataResponse:
        broker = self.brokers[broker_id or next(iter(self.brokers))]
        return ask(broker.port, MetadataRequest(topics=topics, allow_auto_topic_creation=False), 8, MetadataResponse)

    def _topic(self, name: str) -> MetadataResponseTopic:
        return self._metadata([MetadataRequestTopic(name=name)]).topics[0]


@contextmanager
def running_cluster(bench: Bench, side: BrokerSide) -> Iterator[BrokerCluster]:
    """Three of the side's brokers on empty directories, beside one coordination service that is Corral's."""
    with running_brokers(bench, side, SIZE, f"zookeeper.session.timeout.ms={SESSION_MS}\n") as brokers:
        yield BrokerCluster(brokers)
