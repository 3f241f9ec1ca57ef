"""What a leader knows of the other replicas: who counts, who joins the ISR, who leaves it."""

from __future__ import annotations

from corral.kafka.replication.followers import Followers

LAG_MS = 100


def followers(isr: tuple[int, ...] = (1, 2), *, epoch_start: int = 0, now_ms: int = 0) -> Followers:
    """Broker 1 leads; 2 and 3 follow."""
    return Followers(1, (1, 2, 3), isr, epoch_start, now_ms)


def test_only_replicas_in_sync_hold_up_the_high_watermark() -> None:
    known = followers()
    assert known.replicated_end(10, 4) == 4  # nobody has asked yet
    known.fetched(2, 7, 10, 4, 0)
    assert known.replicated_end(10, 4) == 7
    known.fetched(2, 10, 10, 7, 1)
    assert known.replicated_end(10, 7) == 10


def test_a_replica_joins_when_it_has_all_that_consumers_see_and_the_beginning_of_the_epoch() -> None:
    known = followers(epoch_start=8)
    assert not known.fetched(3, 6, 10, 6, 0)
    # It keeps up now, but another leader may have shown records up to the start of this epoch.
    known = followers(epoch_start=8)
    assert not known.fetched(3, 7, 7, 6, 0)
    assert known.fetched(3, 8, 8, 6, 1)


def test_the_high_watermark_waits_for_a_replica_that_keeps_up_so_that_it_can_join() -> None:
    known = followers(isr=(1,))
    known.fetched(3, 10, 10, 10, 0)
    assert known.replicated_end(20, 10) == 10
    known.want((1, 3))
    assert known.replicated_end(20, 10) == 10
    known.settle((1, 3))
    assert (known.isr, known.wanted) == ((1, 3), None)


def test_while_the_isr_shrinks_the_old_one_counts() -> None:
    known = followers()
    known.fetched(2, 5, 10, 0, 0)
    known.want((1,))
    assert known.replicated_end(10, 0) == 5
    known.settle((1,))
    assert known.replicated_end(10, 0) == 10


def test_a_refused_replica_is_not_waited_for_and_tries_again_later() -> None:
    known = followers(isr=(1,))
    assert known.fetched(3, 10, 10, 10, 0)
    known.want((1, 3))
    known.refuse(0)
    assert known.replicated_end(20, 10) == 20
    assert not known.fetched(3, 20, 20, 20, 500)
    assert known.replicated_end(30, 20) == 30
    assert known.fetched(3, 30, 30, 30, 1500)


def test_a_replica_about_to_join_whose_broker_ends_is_not_waited_for() -> None:
    known = followers(isr=(1,))
    known.fetched(3, 10, 10, 11, 0)
    assert known.replicated_end(20, 10) == 10
    assert not known.disregard({2})
    assert known.disregard({3})
    assert known.replicated_end(20, 10) == 20


def test_members_that_lag_for_too_long_leave() -> None:
    known = followers(isr=(1, 2, 3))
    for now_ms in range(0, 500, 10):
        # The second replica always gets what was there when it asked, the third one never.
        known.fetched(2, now_ms, now_ms + 10, 0, now_ms)
        known.fetched(3, 0, now_ms + 10, 0, now_ms)
    assert known.laggards(500, 500, LAG_MS) == {3}


def test_an_idle_replica_does_not_lag_at_the_first_new_record() -> None:
    known = followers()
    known.fetched(2, 10, 10, 10, 0)
    for now_ms in range(50, 1000, 50):
        assert not known.laggards(10, now_ms, LAG_MS)
    assert not known.laggards(11, 1000, LAG_MS)
    known.fetched(2, 11, 12, 10, 1001)
    assert not known.laggards(12, 1050, LAG_MS)
    assert known.laggards(13, 1200, LAG_MS) == {2}


def test_other_replicas_in_the_same_epoch_keep_what_is_known() -> None:
    known = followers()
    known.fetched(2, 10, 10, 0, 0)
    known.set_replicas((1, 2, 4), 0)
    assert (known[2].end_offset, 3 in known, known[4].end_offset) == (10, False, -1)


def test_the_log_begins_where_the_last_live_replica_begins() -> None:
    known = followers()
    assert known.first_offset(5, lambda _: True) == -1
    known[2].start_offset, known[3].start_offset = 4, 2
    assert known.first_offset(5, lambda _: True) == 2
    assert known.first_offset(5, lambda broker: broker == 2) == 4
    assert known.first_offset(5, lambda _: False) == 5
