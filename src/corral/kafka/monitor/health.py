"""Whether a broker can serve its clients, and what is missing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from corral.client import State

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker


class Readiness:
    """After a start, a broker is ready once its replicas are in sync.

    So a restart of all brokers, one after the other, never takes away the last replica that is in sync. Later it stays
    ready while its replicas are behind: clients would gain nothing if it got no requests.
    """

    def __init__(self) -> None:
        self._has_caught_up = False

    def problems(self, broker: Broker | None) -> list[str]:
        """What keeps the broker from serving clients. Nothing if it is ready."""
        if broker is None or not broker.is_started:
            return ["the broker is starting: it opens its logs and joins the cluster"]
        found = list(_problems(broker))
        if not found and not self._has_caught_up:
            behind = _replicas_behind(broker)
            if behind:
                return [f"{behind} replicas of this broker are not in sync yet"]
            self._has_caught_up = True
        return found


def _problems(broker: Broker) -> Iterator[str]:
    if broker.stopped.is_set():
        yield "the broker is stopping"
    state = broker.zookeeper.state
    if state is not State.CONNECTED:
        yield f"the connection to the coordination service is {state.value}"
    if not broker.metadata.is_alive(broker.node_id):
        yield "the broker is not registered in its cluster"
    if broker.self_fencing.is_fenced:
        yield "the broker is cut off from the others and has stopped leading partitions"
    for directory in broker.logs.directories:
        if directory.failure is not None:
            yield f"the log directory {directory.path} has failed: {directory.failure}"


def _replicas_behind(broker: Broker) -> int:
    """How many partitions have a leader that runs, and do not count this broker's replica as in sync."""
    metadata, node_id = broker.metadata, broker.node_id
    return sum(
        node_id in state.replicas and node_id not in state.isr and metadata.is_alive(state.leader)
        for topic in metadata.topics.values()
        for state in topic.partitions.values()
    )
