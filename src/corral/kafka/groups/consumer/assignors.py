"""Assignors of the coordinator: which member of a group reads which partitions.

Both give every partition of a topic to exactly one of the topic's subscribers. ``range`` gives neighbouring partitions
of each topic; ``uniform`` gives equal shares and moves as few partitions as possible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from heapq import heapify, heapreplace
from typing import Final, NamedTuple

TopicIdPartition = tuple[bytes, int]
"""Id of the topic, and number of the partition."""

Assignment = frozenset[TopicIdPartition]

NOTHING: Final[Assignment] = frozenset()

_BALANCE_ROUNDS: Final = 16


class Subscriber(NamedTuple):
    """A member, as an assignor sees it."""

    member_id: str
    instance_id: str | None
    topics: frozenset[bytes]
    """Ids of existing topics."""
    assigned: Assignment
    """What the assignor gave to the member the last time."""


Assignor = Callable[[Sequence[Subscriber], Mapping[bytes, int]], dict[str, Assignment]]
"""From the subscribers and the number of partitions of each topic to the assignment of each member."""


def assign_range(subscribers: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> dict[str, Assignment]:
    """Of each topic, every subscriber gets neighbouring partitions. Static members come first."""
    ordered = sorted(
        subscribers,
        key=lambda member: (member.instance_id is None, member.instance_id or "", member.member_id),
    )
    readers: dict[bytes, list[str]] = {}
    for subscriber in ordered:
        for topic in subscriber.topics:
            readers.setdefault(topic, []).append(subscriber.member_id)
    assigned: dict[str, list[TopicIdPartition]] = {subscriber.member_id: [] for subscriber in subscribers}
    for topic, member_ids in readers.items():
        share, larger_shares = divmod(partition_counts[topic], len(member_ids))
        start = 0
        for index, member_id in enumerate(member_ids):
            end = start + share + (index < larger_shares)
            assigned[member_id] += [(topic, partition) for partition in range(start, end)]
            start = end
    return {member_id: frozenset(partitions) for member_id, partitions in assigned.items()}


def assign_uniform(subscribers: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> dict[str, Assignment]:
    """Equal shares; members keep what they have as far as that allows."""
    if not subscribers:
        return {}
    topics = subscribers[0].topics
    if all(subscriber.topics == topics for subscriber in subscribers):
        return _assign_equal(subscribers, {topic: partition_counts[topic] for topic in topics})
    return _assign_mixed(subscribers, partition_counts)


def _partitions(partition_counts: Mapping[bytes, int]) -> list[TopicIdPartition]:
    return [(topic, partition) for topic in sorted(partition_counts) for partition in range(partition_counts[topic])]


def _assign_equal(subscribers: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> dict[str, Assignment]:
    """All members subscribe to the same topics: their shares differ by at most one partition."""
    partitions = _partitions(partition_counts)
    existing = frozenset(partitions)
    taken = frozenset[TopicIdPartition]().union(*(subscriber.assigned for subscriber in subscribers))
    free = [partition for partition in partitions if partition not in taken]
    share, larger_shares = divmod(len(partitions), len(subscribers))
    assigned: dict[str, list[TopicIdPartition]] = {}
    wanting: list[tuple[str, int]] = []
    for index, subscriber in enumerate(subscribers):
        is_larger = larger_shares > 0
        limit = share + is_larger
        previous = sorted(subscriber.assigned & existing)
        assigned[subscriber.member_id] = kept = previous[:limit]
        free += previous[limit:]
        room = limit - len(kept)
        if room > 0 and is_larger and len(subscribers) - index > larger_shares:
            # Leave the larger share to a later member, which may have that many partitions already.
            room -= 1
            is_larger = False
        larger_shares -= is_larger
        if room > 0:
            wanting.append((subscriber.member_id, room))
    start = 0
    for member_id, room in wanting:
        assigned[member_id] += free[start : start + room]
        start += room
    return {member_id: frozenset(kept) for member_id, kept in assigned.items()}


def _assign_mixed(subscribers: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> dict[str, Assignment]:
    """Subscriptions differ: a free partition goes to the subscriber with the fewest, then loads are evened out."""
    readers: dict[bytes, list[int]] = {}
    for index, subscriber in enumerate(subscribers):
        for topic in subscriber.topics:
            readers.setdefault(topic, []).append(index)
    owned: list[dict[bytes, list[int]]] = []
    loads: list[int] = []
    taken: set[TopicIdPartition] = set()
    for subscriber in subscribers:
        mine: dict[bytes, list[int]] = {}
        for topic, partition in sorted(subscriber.assigned):
            if topic in subscriber.topics and partition < partition_counts[topic]:
                mine.setdefault(topic, []).append(partition)
                taken.add((topic, partition))
        owned.append(mine)
        loads.append(sum(len(partitions) for partitions in mine.values()))
    order = sorted(
        readers, key=lambda topic: (-partition_counts[topic] / len(readers[topic]), len(readers[topic]), topic)
    )
    for topic in order:
        least_loaded = [(loads[index], index) for index in readers[topic]]
        heapify(least_loaded)
        for partition in range(partition_counts[topic]):
            if (topic, partition) not in taken:
                load, index = least_loaded[0]
                heapreplace(least_loaded, (load + 1, index))
                owned[index].setdefault(topic, []).append(partition)
                loads[index] += 1
    for _ in range(_BALANCE_ROUNDS):
        moved = [_balance(readers[topic], topic, owned, loads) for topic in order]
        if not any(moved):
            break
    return {
        subscriber.member_id: frozenset(
            (topic, partition) for topic, partitions in owned[index].items() for partition in partitions
        )
        for index, subscriber in enumerate(subscribers)
    }


def _balance(readers: Sequence[int], topic: bytes, owned: Sequence[dict[bytes, list[int]]], loads: list[int]) -> bool:
    """Move partitions of a topic from its most loaded reader to its least loaded one. Whether any was moved."""
    has_moved = False
    while len(readers) > 1:
        owners = [index for index in readers if owned[index].get(topic)]
        if not owners:
            break
        most = max(owners, key=loads.__getitem__)
        least = min(readers, key=loads.__getitem__)
        if loads[most] - loads[least] < 2:
            break
        owned[least].setdefault(topic, []).append(owned[most][topic].pop())
        loads[most] -= 1
        loads[least] += 1
        has_moved = True
    return has_moved


ASSIGNORS: Final[dict[str, Assignor]] = {"uniform": assign_uniform, "range": assign_range}
"""The assignors by the name that members ask for."""


def assign_shared(subscribers: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> dict[str, Assignment]:
    """For share groups, where several members may read one partition.

    Every partition gets a member, and every member a partition. The shares of members are as equal as possible.
    """
    assigned: dict[str, set[TopicIdPartition]] = {subscriber.member_id: set() for subscriber in subscribers}
    readers: dict[frozenset[bytes], list[Subscriber]] = {}
    for subscriber in subscribers:
        readers.setdefault(subscriber.topics, []).append(subscriber)
    for topics, members in readers.items():
        partitions = _partitions({topic: partition_counts[topic] for topic in topics})
        if not partitions:
            continue
        members_each = -(-len(members) // len(partitions))
        places = members_each * len(partitions)
        for index, subscriber in enumerate(members):
            # Places are numbered around the circle of partitions, so that neighbours do not share a partition.
            first, end = places * index // len(members), places * (index + 1) // len(members)
            assigned[subscriber.member_id].update(partitions[place % len(partitions)] for place in range(first, end))
    return {member_id: frozenset(partitions) for member_id, partitions in assigned.items()}
