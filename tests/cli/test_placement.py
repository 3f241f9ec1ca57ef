"""Where ``corral topic reassign`` puts replicas."""

from __future__ import annotations

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from corral.kafka.admin.cluster import PartitionState
from corral.kafka.controller.redistribution import plan_replicas


def partitions(*replicas: tuple[int, ...]) -> list[PartitionState]:
    return [PartitionState("t", number, each[0], each, each) for number, each in enumerate(replicas)]


def test_nothing_moves_without_need() -> None:
    balanced = partitions((1, 2), (2, 3), (3, 1))
    assert list(plan_replicas(balanced, (1, 2, 3), {}, None).values()) == [each.replicas for each in balanced]


def test_copies_go_to_different_racks() -> None:
    racks = {1: "a", 2: "a", 3: "b", 4: "b"}
    plan = plan_replicas(partitions((1,), (2,), (3,), (4,)), racks, racks, 2)
    assert all({racks[each] for each in replicas} == {"a", "b"} for replicas in plan.values())


@given(
    st.lists(st.permutations((1, 2, 3, 4, 5)).map(lambda order: tuple(order[:3])), min_size=1, max_size=30),
    st.sets(st.integers(1, 7), min_size=3),
    st.integers(1, 3),
)
def test_every_partition_gets_its_copies(replicas: list[tuple[int, ...]], brokers: set[int], copies: int) -> None:
    found = partitions(*replicas)
    plan = plan_replicas(found, brokers, {}, copies)
    assert all(len(set(each)) == len(each) == copies and set(each) <= brokers for each in plan.values())
    load = Counter(dict.fromkeys(brokers, 0))
    load.update(broker for each in plan.values() for broker in each)
    assert max(load.values()) - min(load.values()) <= 2
    done = [each._replace(replicas=plan[each.topic_partition]) for each in found]
    assert plan_replicas(done, brokers, {}, copies) == plan
