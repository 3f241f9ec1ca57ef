"""A limit for what replicas copy while they are moved."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from corral.cli.messaging.cluster import require
from corral.kafka.admin.configs import ConfigResource, ConfigType, alter_configs

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from corral.cli.messaging.cluster import Cluster
    from corral.kafka.admin.replicas import Reassignment
    from corral.kafka.protocol.partitions import TopicPartition

_LEADERS: Final = "leader.replication.throttled"
_FOLLOWERS: Final = "follower.replication.throttled"


@contextmanager
def throttled(cluster: Cluster, bytes_per_second: int, moves: Mapping[TopicPartition, Reassignment]) -> Iterator[None]:
    """Limit what each broker sends and receives for these moves, until the block ends.

    Replicas that are in sync are not held back, so clients do not notice.
    """
    topics: dict[str, dict[str, list[str]]] = {}
    brokers: set[int] = set()
    for (topic, partition), move in moves.items():
        lists = topics.setdefault(topic, {_LEADERS: [], _FOLLOWERS: []})
        lists[_LEADERS] += [f"{partition}:{broker}" for broker in move.original]
        lists[_FOLLOWERS] += [f"{partition}:{broker}" for broker in move.adding]
        brokers.update(move.replicas)
    rates = dict.fromkeys((f"{_LEADERS}.rate", f"{_FOLLOWERS}.rate"), str(bytes_per_second))
    settings = {ConfigResource(ConfigType.BROKER, str(broker)): rates for broker in sorted(brokers)}
    for name, lists in topics.items():
        settings[ConfigResource(ConfigType.TOPIC, name)] = {
            f"{key}.replicas": ",".join(each) for key, each in lists.items()
        }
    try:
        require(cluster.run(alter_configs, settings), "limit")
        yield
    finally:
        removed = {resource: dict.fromkeys(keys) for resource, keys in settings.items()}
        require(cluster.run(alter_configs, removed), "remove the limit of")
