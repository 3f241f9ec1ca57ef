"""Offsets of one cluster as those of another."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from corral.move.checkpoints.ranges import OffsetMap
from corral.move.state import Spans
from tests.support.move.ranges import join


def test_each_offset_is_translated_exactly() -> None:
    known = OffsetMap()
    known.add(join([(5, 100), (6, 101), (8, 102), (9, 104)]), 11)
    assert len(known) == 4
    # 7 was compacted, 10 belongs to a transaction's end.
    expected = {0: 100, 5: 100, 6: 101, 7: 102, 8: 102, 9: 104, 10: 105, 11: 105, 12: None}
    assert {offset: known.to_target(offset) for offset in expected} == expected
    assert [known.to_source(offset) for offset in (0, 100, 102, 103, 104, 105, 200)] == [5, 5, 8, 9, 9, 11, 11]


def test_no_marker_follows_kept_offsets() -> None:
    known = OffsetMap()
    for pairs in ([(2, 2), (3, 3)], [(4, 5)], [(7, 7)]):
        known.add(join(pairs), pairs[-1][0] + 1)
    assert known.gaps == [(4, 5)]
    assert known.kept_spans() == [range(2, 4)]


def test_an_empty_partition_begins_at_the_beginning() -> None:
    known = OffsetMap()
    assert known.to_target(0) is None
    known.add([], 7)
    assert known.to_target(7) == 0


@given(st.lists(st.tuples(st.integers(1, 3), st.integers(1, 3)), min_size=1, max_size=60), st.data())
def test_a_group_reads_exactly_the_records_that_it_has_not_read(
    gaps: list[tuple[int, int]], data: st.DataObject
) -> None:
    pairs = []
    source = target = 0
    for source_gap, target_gap in gaps:
        source, target = source + source_gap, target + target_gap
        pairs.append((source, target))
    known = OffsetMap()
    cut = data.draw(st.integers(0, len(pairs)))
    for part in (pairs[:cut], pairs[cut:]):
        if part:
            known.add(join(part), part[-1][0] + 1)
    offset = data.draw(st.integers(0, source + 1))
    translated = known.to_target(offset)
    assert translated is not None
    assert [to for _, to in pairs if to >= translated] == [to for at, to in pairs if at >= offset]
    back = known.to_source(translated)
    assert [at for at, _ in pairs if at >= back] == [at for at, _ in pairs if at >= offset]


def test_spans_leave_out_the_longest_gaps() -> None:
    spans = Spans().adding([(0, 0), (2, 4), (4, 5)]).adding([(7, 8)])
    assert [offset for offset in range(10) if offset in spans] == [2, 3, 4, 7]
    many = spans.adding((start, start + 1) for start in range(100, 1100, 10))
    assert len(many.bounds) == 202
    assert [offset in many for offset in (5, 8, 100, 101, 1090, 1091)] == [True, False, True, False, True, False]
