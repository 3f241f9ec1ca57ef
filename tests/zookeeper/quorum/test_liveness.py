"""Which learners a leader disconnects, and when it gives up because of its own disk."""

from __future__ import annotations

from types import SimpleNamespace

from corral.zookeeper.quorum.leader.liveness import Liveness

LIMIT = 5


class Learner(SimpleNamespace):
    __hash__ = object.__hash__


def learner(sid, **state):
    defaults = {"is_synced": True, "is_observer": False, "heard_at_tick": 0, "acknowledged": -1}
    return Learner(sid=sid, **{**defaults, **state})


def test_a_silent_learner_is_dropped_after_the_limit_and_not_alive():
    liveness, silent, syncing = Liveness(LIMIT), learner(2), learner(3, is_synced=False)
    liveness.tick = LIMIT
    assert liveness.find_unfit([silent, syncing], 7) == {}
    assert liveness.alive([silent, syncing]) == {2}
    liveness.tick += 1
    assert list(liveness.find_unfit([silent, syncing], 7)) == [silent]
    assert liveness.alive([silent, syncing]) == set()


def test_a_follower_that_answers_but_does_not_acknowledge_is_dropped():
    liveness = Liveness(LIMIT)
    stuck, moving, observer = learner(2), learner(3), learner(4, is_observer=True)
    everybody = [stuck, moving, observer]
    dropped_at = None
    for tick in range(1, 10):
        liveness.tick = tick
        for each in everybody:
            each.heard_at_tick = tick
        unfit = liveness.find_unfit(everybody, last_proposed=100 + tick)
        moving.acknowledged = 100 + tick
        if unfit:
            dropped_at = tick
            break
    assert list(unfit) == [stuck]
    # It was to acknowledge what was proposed at the first tick.
    assert dropped_at == 1 + LIMIT + 1
    assert "has not acknowledged 0x65" in unfit[stuck]


def test_the_own_disk_is_stuck_if_one_batch_waits_for_it_alone():
    liveness = Liveness(LIMIT)
    found = []
    for tick, awaited in enumerate([0] * 10 + [8] * 4 + [9] * 8, 1):
        liveness.tick = tick
        found.append(liveness.is_own_disk_stuck(awaited))
    assert found == [False] * (14 + LIMIT + 1) + [True] * (8 - LIMIT - 1)
