"""Where replicas go: the examples of Kafka's documentation, and even spreading."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from corral.kafka.controller.placement import PlacementError, place_more_replicas, place_replicas


class Fixed(random.Random):
    """Draws zeros."""

    def randrange(self, *_: int) -> int:  # type: ignore[override]
        return 0


def test_the_documented_example() -> None:
    racks = dict.fromkeys(range(5))
    placed = place_replicas(racks, 10, 3, Fixed())
    assert placed == [
        (0, 1, 2),
        (1, 2, 3),
        (2, 3, 4),
        (3, 4, 0),
        (4, 0, 1),
        (0, 2, 3),
        (1, 3, 4),
        (2, 4, 0),
        (3, 0, 1),
        (4, 1, 2),
    ]
    assert place_more_replicas(racks, placed[0], 3, 7) == placed[3:7]


def test_the_documented_example_with_racks() -> None:
    racks = {0: "rack1", 1: "rack3", 2: "rack3", 3: "rack2", 4: "rack2", 5: "rack1"}
    assert place_replicas(racks, 12, 3, Fixed()) == [
        (0, 3, 1),
        (3, 1, 5),
        (1, 5, 4),
        (5, 4, 2),
        (4, 2, 0),
        (2, 0, 3),
        (0, 4, 2),
        (3, 2, 0),
        (1, 0, 3),
        (5, 3, 1),
        (4, 1, 5),
        (2, 5, 4),
    ]


@pytest.mark.parametrize("seed", range(20))
def test_each_partition_has_replicas_in_all_racks(seed: int) -> None:
    chance = random.Random(seed)
    racks = {broker: f"r{broker % 3}" for broker in range(6)}
    placed = place_replicas(racks, 36, 3, chance)
    assert all(len({racks[each] for each in replicas}) == 3 for replicas in placed)
    assert set(Counter(replicas[0] for replicas in placed).values()) == {6}
    for replicas in place_replicas(racks, 12, 5, chance):
        assert len(set(replicas)) == 5


def test_impossible_placements() -> None:
    with pytest.raises(PlacementError, match="larger than available brokers: 2"):
        place_replicas({1: None, 2: None}, 1, 3, Fixed())
    with pytest.raises(PlacementError, match="Not all brokers have rack information"):
        place_replicas({1: None, 2: "r"}, 1, 1, Fixed())
