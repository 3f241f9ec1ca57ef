"""Several stored segments have the same records."""

from itertools import pairwise, permutations
from random import Random

from corral.kafka.tiers.contents import StoredSegment
from corral.kafka.tiers.extent import find_segment, possible_duplicates, retained_start


def segment(first, end):
    """Each record has one byte."""
    return StoredSegment(first, end, 0, 0, 1, "token", end - first, 0)


def copied_log(chance):
    return [segment(*offsets) for offsets in pairwise([0, *sorted(chance.sample(range(1, 40), 6)), 40])]


def test_retention_keeps_its_bytes_however_the_copies_overlap():
    chance = Random(1)
    for _ in range(500):
        segments = copied_log(chance)
        local_start, size = chance.choice(segments).end_offset, chance.randint(1, 45)
        exact = max((each.end_offset for each in segments if local_start - each.end_offset >= size), default=0)
        assert retained_start(segments, local_start, size) == exact
        assert retained_start(sorted(segments * 3), local_start, size) == exact
        assert retained_start(sorted(segments + copied_log(chance)), local_start, size) <= max(local_start - size, 0)


def test_no_stored_segment_is_retained_if_the_local_ones_reach_the_limit():
    segments = [segment(0, 4), segment(4, 8), segment(8, 12)]
    assert retained_start(segments, 8, 0) == retained_start(segments, 8, -3) == 8


def test_a_long_segment_is_found_before_many_short_copies():
    long, short = segment(4, 10), segment(5, 8)
    found = [find_segment([long, *[short] * 20], offset) for offset in (3, 4, 5, 9, 10)]
    assert found == [None, long, short, long, None]


def test_all_leaders_keep_the_same_one_of_duplicates():
    copies = [segment(5, 8)._replace(token=token) for token in "abc"]
    with_gap = copies[2]._replace(first_offset=4)
    assert all(possible_duplicates(order) == [copies] for order in permutations(copies))
    assert all(possible_duplicates(order) == [[with_gap, *copies]] for order in permutations([*copies, with_gap]))


def test_a_copy_that_may_have_other_records_replaces_none():
    changes = {"end_offset": 9, "size": 4, "epoch": 1, "token": "a-g1", "is_lost": True, "is_superseded": True}
    copy = segment(5, 8)
    assert possible_duplicates([copy, *(copy._replace(**{name: value}) for name, value in changes.items())]) == []
