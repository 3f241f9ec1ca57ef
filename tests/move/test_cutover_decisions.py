"""The decisions of a cutover, without a cluster."""

from __future__ import annotations

from dataclasses import replace

import pytest

from corral.kafka.copying.batches import CopiedRange
from corral.kafka.copying.errors import CopyError
from corral.kafka.copying.group_offsets import Group
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.checkpoints.ranges import OffsetMap
from corral.move.cutover_decisions import (
    Evidence,
    NotYetError,
    Observed,
    Side,
    Step,
    between_copies,
    decide,
    first_steps,
    unread_offsets,
)
from corral.move.state import Loss

T = TopicPartition("t", 0)
COPIES = OffsetMap()
COPIES.add([CopiedRange(10, 0, 5), CopiedRange(15, 8, 5)], 20)
OLD, NEW = Side("old", {T: (10, 30)}, {}), Side("new", {T: (2, 16)}, {T: COPIES}, {"t"})
LOST = Evidence(deleted={"m": [Loss(T, range(5, 10))]})


def forth(offset, entering=NEW):
    return Observed("m", Group("g", "classic", {T: offset}), OLD, entering)


def back(offset):
    return replace(forth(offset), leaving=NEW, entering=OLD, is_back=True)


@pytest.mark.parametrize(
    ("observed", "evidence", "step", "passed"),
    [
        (forth(13), Evidence(), Step(T, 13, 3, 0), []),
        (forth(10), LOST, Step(T, 10, 2, 2), []),
        (forth(17), Evidence(), Step(T, 17, 10, 0), [range(5, 8)]),
        (back(10), Evidence(), Step(T, 10, 17, 0), []),
    ],
)
def test_where_a_group_goes_on(observed, evidence, step, passed):
    assert decide(observed, evidence) == ([step], {T: passed}, [])


@pytest.mark.parametrize(
    ("observed", "evidence", "error", "message"),
    [
        (forth(21), Evidence(high_watermarks={T: 30}), NotYetError, "than was copied"),
        (forth(31), Evidence(high_watermarks={T: 30}), CopyError, "reset its offsets"),
        (forth(9), LOST, NotYetError, "deleted offsets"),
        (replace(forth(9), is_forced=True), LOST, NotYetError, "deleted offsets"),
        (forth(13, NEW._replace(ends={})), Evidence(), NotYetError, "new lacks t-0"),
        (forth(13, NEW._replace(copies={})), Evidence(), NotYetError, "not copied yet"),
        (forth(13), Evidence(uncopied_state=T), NotYetError, "has state of g"),
        (back(3), Evidence(left_behind=T), NotYetError, "Copy them back first"),
        (back(1), Evidence(own_losses=[Loss(T, range(2))]), NotYetError, "has not read them"),
    ],
)
def test_a_group_that_would_miss_records_stays(observed, evidence, error, message):
    with pytest.raises(error, match=message):
        decide(observed, evidence)


def test_a_returning_group_waits_for_the_first_checkpoint_of_a_move_back():
    with pytest.raises(NotYetError, match="wait until the move from new to old has copied them"):
        decide(back(16), Evidence(read_uncopied={T}, given_topics={"t"}))


def test_a_partition_without_an_offset_is_unread():
    other = TopicPartition("t", 1)
    observed = replace(back(10), leaving=NEW._replace(ends={**NEW.ends, other: (5, 5)}))
    with pytest.raises(NotYetError, match="has not read them"):
        decide(observed, Evidence(own_losses=[Loss(other, range(5))]))
    assert first_steps(observed, Evidence(high_watermarks={other: 5})) == ([], [])
    assert "has no offset in t-1" in first_steps(observed, Evidence(high_watermarks={other: 6}))[1][0]


def test_only_a_return_searches_for_records_that_stay_behind():
    assert between_copies(NEW, T, unread_offsets(back(6))[T]) == [range(6, 8), range(13, 16)]
    assert unread_offsets(forth(13)) == {}
