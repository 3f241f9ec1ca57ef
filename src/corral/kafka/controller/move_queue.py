"""Decides which moves of a plan may begin, so that no broker takes part in too many at once. No I/O."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from corral.kafka.protocol.partitions import TopicPartition
    from corral.system.turns import Steps

MOVES_PER_BROKER: Final = 5
"""The default of Cruise Control's ``num.concurrent.partition.movements.per.broker``."""
THROTTLED_RATE: Final = 50_000_000
"""The default, in bytes per second: 40% of a gigabit link."""


def busy_brokers(leader: int | None, adding: Sequence[int]) -> tuple[int, ...]:
    """The brokers that send or receive records for a move."""
    return (leader, *adding) if adding and leader is not None else tuple(adding)


class MoveQueue:
    """The moves that have not begun. The largest is first, so that none of the long ones is left to run alone."""

    def __init__(
        self,
        waiting: Iterable[TopicPartition],
        brokers: Mapping[TopicPartition, Sequence[int]],
        sizes: Mapping[TopicPartition, int],
        moves_per_broker: int,
    ) -> None:
        """``brokers`` has the :func:`busy_brokers` of the waiting and the running moves."""
        self.waiting = sorted(waiting, key=lambda partition: -sizes.get(partition, 0))
        self._brokers = brokers
        self._limit = moves_per_broker

    def take(self, running: Iterable[TopicPartition]) -> Steps[list[TopicPartition]]:
        """Remove and return the moves that fit beside the running ones."""
        counts = Counter(broker for partition in running for broker in self._brokers[partition])
        full = {broker for broker, count in counts.items() if count >= self._limit}
        taken, left = [], []
        for partition in self.waiting:
            brokers = self._brokers[partition]
            if full.isdisjoint(brokers):
                taken.append(partition)
                counts.update(brokers)
                full.update(broker for broker in brokers if counts[broker] >= self._limit)
            else:
                left.append(partition)
            yield 1
        self.waiting = left
        return taken
