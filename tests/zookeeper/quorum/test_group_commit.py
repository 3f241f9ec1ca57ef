"""When a batch of writes is held back for those who ask again."""

from __future__ import annotations

from corral.zookeeper.quorum.leader.group_commit import HOLD_MAX_S, HOLD_MIN_S, WORTH_MAX, WORTH_MIN, GroupCommit
from corral.zookeeper.server.pipeline import SHARES


def test_most_of_those_who_were_answered_are_waited_for() -> None:
    group_commit = GroupCommit()
    assert group_commit.target == 0
    group_commit.answered(30, 0)
    assert 30 / SHARES / 2 < group_commit.target < 30 / SHARES


def test_nobody_is_kept_waiting_for_a_few_nor_by_a_crowd() -> None:
    group_commit = GroupCommit()
    for population in (1, WORTH_MIN - 1, WORTH_MAX + 1):
        group_commit.answered(population, 0)
        assert group_commit.target == 0


def test_who_waits_in_vain_waits_for_fewer_and_soon_for_nobody() -> None:
    group_commit = GroupCommit()
    targets = []
    for _ in range(6):
        group_commit.answered(48, 0)
        targets.append(group_commit.target)
        group_commit.timed_out()
        assert group_commit.target == 0
    assert targets == sorted(targets, reverse=True)
    group_commit.answered(48, 0)
    assert group_commit.target == 1


def test_hope_comes_back_where_it_is_fulfilled() -> None:
    group_commit = GroupCommit()
    group_commit.answered(30, 0)
    first = group_commit.target
    group_commit.timed_out()
    group_commit.answered(30, 0)
    assert group_commit.target <= first / 2
    for _ in range(50):
        group_commit.filled()
        group_commit.answered(30, 0)
    assert group_commit.target == first


def test_the_wait_is_short_beside_what_a_batch_takes() -> None:
    group_commit = GroupCommit()
    waits = []
    for took_ms in (0, 2, 8, 1000):
        group_commit.answered(20, took_ms)
        waits.append(group_commit.hold_s)
    assert waits == [HOLD_MIN_S, 0.001, 0.004, HOLD_MAX_S]
