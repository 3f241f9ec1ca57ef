"""Several brokers as one cluster, each of Apache Kafka or of Corral."""

from __future__ import annotations

import time
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, Self

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from tests.support.interop.kafka_brokers import LIMIT_S, KafkaBroker
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path
    from types import TracebackType

    from confluent_kafka.admin import ClusterMetadata, PartitionMetadata, TopicMetadata

    from tests.support.interop.networks import Namespaces

REPLICATED: Final = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.replication.factor": 3,
    "transaction.state.log.replication.factor": 3,
    "transaction.state.log.min.isr": 2,
}


class KafkaCluster:
    """Brokers with the ids 0, 1 and so on, started one after the other."""

    def __init__(
        self,
        zookeeper: str,
        directory: Path,
        commands: Sequence[Sequence[str]],
        network: Namespaces | None = None,
        **settings: object,
    ) -> None:
        """``commands`` start the brokers. ``settings`` are those of :class:`KafkaBroker`, for all of them.

        In a ``network``, broker 0 is at place 1, and so on.
        """
        ours = {key.replace(".", "_"): value for key, value in REPLICATED.items()}
        self.brokers = []
        for number, command in enumerate(commands):
            place = directory / f"broker-{number}"
            place.mkdir()
            where = network.places[number + 1] if network is not None else None
            at = {"host": where.host, "within": where.within} if where is not None else {}
            self.brokers.append(
                KafkaBroker(command, zookeeper, place, **at, **{**ours, "broker_id": number, **settings})
            )

    @property
    def addresses(self) -> str:
        """The value of ``bootstrap.servers``."""
        return ",".join(broker.address for broker in self.brokers)

    def __enter__(self) -> Self:
        try:
            for broker in self.brokers:
                broker.start()
            self.admin = AdminClient({"bootstrap.servers": self.addresses, "log_level": 0})
            wait_until(lambda: len(self.metadata().brokers) == len(self.brokers), "all joined", LIMIT_S)
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if hasattr(self, "admin"):
            # It would go on looking for the brokers.
            del self.admin
        for broker in self.brokers:
            broker.__exit__(kind, value, traceback)

    def create(self, topic: str, partitions: int, **config: str) -> None:
        """Create a topic with a replica on three brokers."""
        new = NewTopic(topic, partitions, 3, config={key.replace("_", "."): value for key, value in config.items()})

        def is_created() -> bool:
            try:
                self.admin.create_topics([new])[topic].result(LIMIT_S)
            except KafkaException as error:
                # The controller may change, and the answer be lost.
                code = error.args[0].code()
                if code not in (KafkaError.NOT_CONTROLLER, KafkaError.TOPIC_ALREADY_EXISTS):
                    raise
                return bool(code == KafkaError.TOPIC_ALREADY_EXISTS)
            return True

        wait_until(is_created, f"topic {topic} is created", LIMIT_S)

    def metadata(self) -> ClusterMetadata:
        """What some broker knows. A client that has just lost all of its connections gives up at once: ask again."""
        limit_s = time.monotonic() + LIMIT_S
        while True:
            try:
                return self.admin.list_topics(timeout=LIMIT_S)
            except KafkaException:
                if time.monotonic() > limit_s:
                    raise
                time.sleep(0.1)

    def topics(self) -> Mapping[str, TopicMetadata]:
        """All topics, as some broker sees them."""
        return self.metadata().topics

    def partitions(self) -> dict[tuple[str, int], PartitionMetadata]:
        """All partitions by topic and number."""
        return {
            (name, index): each for name, topic in self.topics().items() for index, each in topic.partitions.items()
        }

    def controller(self) -> int:
        """The id of the broker that is the controller."""
        found: int = self.metadata().controller_id
        return found

    def wait_until_in_sync(self) -> None:
        """Wait until every replica is in the ISR of its partition."""

        def lagging() -> dict[tuple[str, int], str]:
            return {
                key: f"leader {each.leader}, replicas {each.replicas}, in sync {each.isrs}"
                for key, each in self.partitions().items()
                if each.leader < 0 or set(each.isrs) != set(each.replicas)
            }

        try:
            wait_until(lambda: not lagging(), "all replicas are in sync", LIMIT_S)
        except AssertionError as error:
            raise AssertionError(f"{error}; {lagging()}") from None

    def replace(self, number: int, command: Sequence[str]) -> None:
        """Start another program with the id, the properties and the logs of a broker that has ended."""
        broker = self.brokers[number]
        broker.command = command
        broker.start()
        self.wait_until_in_sync()

    def logs(self, topic: str, partition: int) -> dict[int, bytes]:
        """What the replicas have on their disks, by broker. Segments may begin at different offsets."""
        found = {}
        for number in self.partitions()[topic, partition].replicas:
            files = sorted((self.brokers[number].logs / f"{topic}-{partition}").glob("*.log"))
            found[number] = b"".join(file.read_bytes() for file in files)
        return found

    def check_replicas(self) -> None:
        """All replicas of all partitions become the same, byte for byte. Nothing may write any more."""
        self.wait_until_in_sync()
        for topic, partition in self.partitions():

            def are_equal(topic: str = topic, partition: int = partition) -> bool:
                return len(set(self.logs(topic, partition).values())) == 1

            try:
                wait_until(are_equal, "the replicas are equal")
            except AssertionError as error:
                raise AssertionError(
                    f"{topic}-{partition}: {error}; {_difference(self.logs(topic, partition))}"
                ) from None


def _difference(logs: Mapping[int, bytes]) -> str:
    sizes = {number: len(data) for number, data in logs.items()}
    first = next((at for at, each in enumerate(zip_longest(*logs.values())) if len(set(each)) > 1), None)
    return f"sizes in bytes {sizes}, first different byte {first}"
