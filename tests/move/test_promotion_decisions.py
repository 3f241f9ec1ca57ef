"""The decisions of a promotion, without a cluster."""

import pytest

from corral.kafka.copying.batches import CopiedRange
from corral.kafka.copying.errors import CopyError
from corral.kafka.protocol.partitions import TopicPartition
from corral.move.checkpoints.ranges import OffsetMap
from corral.move.promotion_decisions import (
    Move,
    Observed,
    Source,
    check_moves,
    decide,
    final_checkpoints,
    uncopied_offsets,
)
from corral.move.state import ACCEPTED, LOSS, SETTINGS, STARTS

T, ADDED = TopicPartition("t", 0), TopicPartition("t", 1)
BEGUN = {(SETTINGS, "m", "t"): {}, (STARTS, "m", "t"): [2]}


def observe(committed, written=None, checkpoint=10, state=BEGUN):
    """The target has the offsets 2 to 9."""
    source = None if committed is None else Source(committed, written or committed)
    return Observed(state, [Move("m", ["t"], {T: checkpoint})], {T: (2, 10)}, source)


@pytest.mark.parametrize(
    ("observed", "searched", "ends"),
    [
        pytest.param(observe({T: (2, 10)}), {}, {T: 10}, id="complete"),
        pytest.param(observe({T: (2, 12)}), {T: range(10, 12)}, {T: 12}, id="markers"),
        pytest.param(observe({T: (10, 10)}, checkpoint=5), {}, {T: 10}, id="deleted after the copy"),
        pytest.param(observe({T: (15, 15)}, checkpoint=15), {}, {T: 15}, id="accepted loss"),
        pytest.param(observe({T: (2, 10), ADDED: (0, 0)}), {}, {T: 10}, id="empty new partition"),
        pytest.param(observe({T: (2, 10), ADDED: (3, 3)}, state={}), {}, {T: 10}, id="release without starts"),
        pytest.param(observe(None, checkpoint=15), {}, {T: 15}, id="forced"),
    ],
)
def test_where_producers_begin(observed, searched, ends):
    assert (uncopied_offsets(observed), decide(observed, ())) == (searched, ends)


@pytest.mark.parametrize(
    ("observed", "with_records", "message"),
    [
        pytest.param(observe({T: (2, 12)}), [T], "lacks records of t", id="lag"),
        pytest.param(observe({T: (2, 10)}, {T: (2, 11)}), [], "lacks records of t", id="open transaction"),
        pytest.param(observe({T: (11, 11)}), [], "lacks records of t", id="deleted before the copy"),
        pytest.param(observe({T: (2, 10), ADDED: (3, 3)}), [], "lacks records of t", id="emptied new partition"),
        pytest.param(observe({}), [], "no topic t, or hides it", id="absent"),
        pytest.param(observe({T: (2, 9)}), [], "was truncated", id="truncated"),
    ],
)
def test_a_topic_that_may_lack_records_is_refused(observed, with_records, message):
    with pytest.raises(CopyError, match=message):
        decide(observed, with_records)


def test_conflicts_and_unaccepted_losses_of_any_move_are_refused():
    moves, lost = [Move("other", ["t"], {}), Move("m", ["t"], {})], {(LOSS, "m", "t", "0", "4"): 6}
    check_moves(lost | {(ACCEPTED, "m", "t", "0", "4"): 6}, moves)
    with pytest.raises(CopyError, match="offsets 4 to 5"):
        check_moves(lost, moves)
    with pytest.raises(CopyError, match="another log"):
        check_moves({}, [*moves, Move("third", ["t"], {}, ["another log"])])


@pytest.mark.parametrize(
    ("copied_until", "starts", "expected"),
    [(10, {}, {}), (7, {}, {T: range(3, 10)}), (None, {T: 2}, {T: range(2, 10)}), (None, {}, {T: range(4, 10)})],
)
def test_checkpoints_cover_all_copies(copied_until, starts, expected):
    copies = OffsetMap()
    if copied_until:
        copies.add([CopiedRange(3, 3, copied_until - 3)], copied_until)
    assert final_checkpoints({T: copies}, starts, {T: (4, 10), ADDED: (0, 0)}) == expected
