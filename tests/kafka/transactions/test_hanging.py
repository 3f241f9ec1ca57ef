"""The result of a hanging transaction, for histories that a running broker reaches only after a long time."""

from __future__ import annotations

import pytest

from corral.kafka.transactions.hanging import EarlierMarkers, JournalHistory, OpenTransaction, Verdict, decide
from corral.kafka.transactions.transaction import EPOCH_MAX, State, Transaction

KEY = ("t", 0)
UNCOUNTED = EarlierMarkers(0, 0, has_all_records=False, has_whole_log=False)


def state(kind, epoch=5, version=0, key=KEY):
    has_partitions = not kind.is_idle
    return Transaction(7, epoch, 1000, kind, 0, 0, frozenset([key] * has_partitions), client_version=version)


def counted(with_records, total=None, *, has_whole_log=True):
    return EarlierMarkers(with_records, total or with_records, has_all_records=True, has_whole_log=has_whole_log)


BEGIN = [state(State.EMPTY)]
COMMIT = [state(State.ONGOING), state(State.PREPARE_COMMIT), state(State.COMPLETE_COMMIT)]
ABORT = [state(State.ONGOING), state(State.PREPARE_ABORT), state(State.COMPLETE_ABORT)]
ELSEWHERE = [state(State.ONGOING, key=("t", 1)), state(State.COMPLETE_COMMIT)]


def verdict(states, markers=UNCOUNTED, *, epoch=5, may_have_expired=False):
    history = JournalHistory(OpenTransaction(KEY, 7, epoch, 100))
    for each in states:
        history.add("x", each, 0)
    return decide(history, markers, may_have_expired=may_have_expired)


@pytest.mark.parametrize(
    ("states", "markers", "expected"),
    [
        pytest.param([], UNCOUNTED, Verdict.FORGOTTEN, id="an unknown producer"),
        pytest.param([state(State.ONGOING, 3, 2)], UNCOUNTED, Verdict.FORGOTTEN, id="an older epoch"),
        pytest.param(BEGIN + ELSEWHERE, UNCOUNTED, Verdict.FORGOTTEN, id="other partitions"),
        pytest.param(BEGIN + COMMIT, UNCOUNTED, Verdict.UNDECIDED, id="a compacted partition"),
        pytest.param(BEGIN + ABORT * 2, UNCOUNTED, Verdict.ABORT, id="only aborts"),
        pytest.param(COMMIT[2:] + COMMIT, counted(1), Verdict.UNDECIDED, id="a compacted journal"),
        pytest.param(COMMIT[:1], UNCOUNTED, Verdict.LIVE, id="open in a compacted journal"),
        pytest.param([state(State.PREPARE_ABORT, 6)], UNCOUNTED, Verdict.LIVE, id="a timeout in a compacted journal"),
        pytest.param([state(State.COMPLETE_COMMIT, 6, 2)], UNCOUNTED, Verdict.COMMIT, id="version 2, compacted"),
        pytest.param([state(State.COMPLETE_COMMIT, 7, 2)], UNCOUNTED, Verdict.UNDECIDED, id="its result is compacted"),
        pytest.param([state(State.COMPLETE_COMMIT, 5, 2)], UNCOUNTED, Verdict.FORGOTTEN, id="the previous result"),
        pytest.param(BEGIN + COMMIT * 2, counted(1, 2), Verdict.UNDECIDED, id="a marker that may be a repetition"),
        pytest.param(BEGIN + COMMIT * 3, counted(1, 2), Verdict.COMMIT, id="a commit either way"),
        pytest.param(BEGIN + ABORT + COMMIT, counted(0, has_whole_log=False), Verdict.UNDECIDED, id="maybe no records"),
        pytest.param(BEGIN + COMMIT[:2] + ABORT[1:], counted(0), Verdict.ABORT, id="a commit whose write timed out"),
        pytest.param(BEGIN + COMMIT[:1] + BEGIN, counted(0), Verdict.FORGOTTEN, id="a start whose write timed out"),
    ],
)
def test_verdict(states, markers, expected):
    assert verdict(states, markers) is expected


@pytest.mark.parametrize(
    ("later", "expected"),
    [([], Verdict.UNDECIDED), (ABORT, Verdict.UNDECIDED), (COMMIT, Verdict.UNDECIDED), (COMMIT[:1], Verdict.LIVE)],
)
def test_a_count_that_spans_an_election_ends_nothing(later, expected):
    assert verdict(BEGIN + COMMIT + later, counted(1)._replace(spans_election=True)) is expected
    history = JournalHistory(OpenTransaction(KEY, 7, 5, 100))
    for leader_epoch, states in enumerate([BEGIN, COMMIT + later]):
        for each in states:
            history.add("x", each, leader_epoch)
    assert decide(history, counted(1), may_have_expired=False) is expected


def test_an_id_that_may_have_expired_may_have_committed():
    assert verdict([], may_have_expired=True) is Verdict.UNDECIDED
    assert verdict(BEGIN, may_have_expired=True) is Verdict.FORGOTTEN


def test_the_last_transaction_of_a_producer_id_is_completed_under_the_next_id():
    last = EPOCH_MAX - 1
    completed = state(State.COMPLETE_COMMIT, 0, 2)._replace(producer_id=8, previous_producer_id=7)
    states = [state(State.ONGOING, last, 2), state(State.PREPARE_COMMIT, EPOCH_MAX, 2), completed]
    later = [completed._replace(state=State.ONGOING, partitions=frozenset([KEY])), completed._replace(epoch=1)]
    assert verdict(states + later, epoch=last) is Verdict.COMMIT
    assert verdict(later[1:], epoch=last) is Verdict.UNDECIDED
