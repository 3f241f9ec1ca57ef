"""Where the replicas of partitions should be, moved as little as possible."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Protocol

from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

Plan = dict[TopicPartition, tuple[int, ...]]
"""The replicas of partitions, by topic and partition. The first one is the preferred leader."""


class PlacedPartition(Protocol):
    """A partition, and where its replicas are now."""

    @property
    def topic_partition(self) -> TopicPartition:
        """Topic and partition."""

    @property
    def replicas(self) -> tuple[int, ...]:
        """The first one is the preferred leader."""


def plan_replicas(
    partitions: Sequence[PlacedPartition], brokers: Collection[int], racks: Mapping[int, str | None], copies: int | None
) -> Plan:
    """Place the replicas of partitions on some brokers.

    Replicas that are there already stay, unless a broker would have two more than another one. Copies of a partition go
    to different racks as long as there are some. The brokers lead equally many partitions, give or take one.

    Args:
        partitions: the partitions as they are.
        brokers: the brokers that may have replicas.
        racks: the racks of the brokers, as far as they are known.
        copies: the number of replicas of each partition; None: as many as it has.
    """
    load: Counter[int] = Counter(dict.fromkeys(sorted(brokers), 0))
    plan: dict[TopicPartition, list[int]] = {}
    for each in partitions:
        wanted = copies or len(each.replicas)
        kept = [broker for broker in each.replicas if broker in load][:wanted]
        plan[each.topic_partition] = kept
        load.update(kept)
    for each in partitions:
        replicas = plan[each.topic_partition]
        while len(replicas) < min(copies or len(each.replicas), len(load)):
            used = {racks.get(broker) for broker in replicas} - {None}
            free = [broker for broker in load if broker not in replicas]
            chosen = min(free, key=lambda broker: (racks.get(broker) in used, load[broker], broker))
            replicas.append(chosen)
            load[chosen] += 1
    _even_out(plan, load, racks)
    return _choose_leaders(plan, load)


def _even_out(plan: dict[TopicPartition, list[int]], load: Counter[int], racks: Mapping[int, str | None]) -> None:
    """Move replicas from full brokers to empty ones of the same rack, or of one that the partition does not use."""
    for replicas in plan.values():
        for position, broker in enumerate(replicas):
            others = {racks.get(each) for each in replicas if each != broker} - {None}
            free = [each for each in load if each not in replicas and racks.get(each) not in others]
            chosen = min(free, key=lambda each: (load[each], each), default=broker)
            if load[broker] - load[chosen] > 1:
                replicas[position] = chosen
                load[broker] -= 1
                load[chosen] += 1


def _choose_leaders(plan: dict[TopicPartition, list[int]], load: Counter[int]) -> Plan:
    """Put the broker with the fewest partitions to lead first, and leave the order alone where it does no harm."""
    leads: Counter[int] = Counter(dict.fromkeys(load, 0))
    chosen: Plan = {}
    for place, replicas in plan.items():
        fewest = min(replicas, key=lambda broker: leads[broker])
        leader = replicas[0] if leads[replicas[0]] <= leads[fewest] else fewest
        leads[leader] += 1
        chosen[place] = (leader, *(broker for broker in replicas if broker != leader))
    return chosen
