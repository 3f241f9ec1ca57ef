"""Metrics with a label: of top-level znodes, and of the members that follow this one.

They cost something for each request, so they are counted only after metrics were asked for once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.system.metrics.instruments import Distribution, Summary
from corral.zookeeper.tree.traffic import summaries

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from corral.zookeeper.tree.datatree import DataTree
    from corral.zookeeper.tree.traffic import Traffic

ACK_LATENCY: Final = "ack_latency"
"""Age of transactions when a member acknowledges them."""
QUEUE_SIZE: Final = "learner_handler_qp_size"
"""Packets that a member has not received yet."""
QUEUE_TIME: Final = "learner_handler_qp_time_ms"
"""For how long packets to a member have waited."""
LABELLED: Final = (ACK_LATENCY, QUEUE_SIZE, QUEUE_TIME, "read_per_namespace", "write_per_namespace")


class Details:
    """See the module's text."""

    def __init__(self) -> None:
        self.are_counted = False
        self._reads: Traffic = {}
        self._writes: Traffic = {}
        self._latencies: dict[int, Distribution] = {}
        self._queues: dict[int, Summary] = {}
        self._waits: dict[int, Distribution] = {}
        self._waiting_since_ms: dict[int, int] = {}

    def __repr__(self) -> str:
        return f"<Details are_counted={self.are_counted}>"

    def count(self, tree: DataTree) -> None:
        """Count from now on, also what clients do to ``tree``."""
        self.are_counted = True
        tree.reads, tree.writes = self._reads, self._writes

    def reset(self) -> None:
        """Begin at 0 again."""
        for counted in (self._reads, self._writes, self._latencies, self._queues, self._waits):
            counted.clear()

    def acknowledged(self, member: int, age_ms: int) -> None:
        """A member has transactions of this age in its log."""
        self._latencies.setdefault(member, Distribution()).add(age_ms)

    def sent(self, member: int, queued: int, packets: int, now_ms: int) -> None:
        """Packets were sent to a member, which has not received ``queued`` of all that were sent."""
        self._queues.setdefault(member, Summary()).add(queued, packets)
        if queued:
            self._waiting_since_ms.setdefault(member, now_ms)
        else:
            waited_ms = now_ms - self._waiting_since_ms.pop(member, now_ms)
            self._waits.setdefault(member, Distribution()).add(waited_ms)

    def figures(self, name: str) -> Iterator[tuple[str, Summary]]:
        """One of :data:`LABELLED`, by the value of its label."""
        members: dict[str, Mapping[int, Summary]] = {
            ACK_LATENCY: self._latencies,
            QUEUE_SIZE: self._queues,
            QUEUE_TIME: self._waits,
        }
        if name in members:
            for member, summary in sorted(members[name].items()):
                yield str(member), summary
        else:
            yield from summaries(self._reads if name.startswith("read") else self._writes)
