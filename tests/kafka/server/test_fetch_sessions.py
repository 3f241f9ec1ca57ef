"""Fetch sessions: what a client need not repeat, and what is not repeated to it."""

from __future__ import annotations

from random import Random

import pytest

from corral.kafka.log.results import NOTHING, Slice
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import NO_UUID
from corral.kafka.replication.partition import Partition
from corral.kafka.server.fetch.codec import FetchData, FetchedPartition, Wanted
from corral.kafka.server.fetch.sessions import FetchSession, FetchSessions
from tests.support.zookeeper.in_process import ManualClock

RECORDS = Slice(None, 0, 10)


def wanted(partition: int, offset: int = 0) -> Wanted:
    return Wanted("t", NO_UUID, partition, offset, 1000)


def request(session_id: int, epoch: int, *partitions: Wanted, forgotten: tuple[int, ...] = ()) -> FetchData:
    return FetchData(0, 1, 1000, 0, session_id, epoch, list(partitions), [("t", NO_UUID, each) for each in forgotten])


def result(partition: int, high_watermark: int = 5, records: Slice = NOTHING, error: int = 0) -> FetchedPartition:
    return FetchedPartition("t", NO_UUID, partition, error, high_watermark, high_watermark, 0, None, None, records)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def sessions(clock: ManualClock) -> FetchSessions:
    return FetchSessions(2, clock, Random(1))


def begin(sessions: FetchSessions, *partitions: Wanted):
    code, session = sessions.open(request(0, 0, *partitions))
    assert code == ErrorCode.NONE
    return session


def answer(session: FetchSession, *results: FetchedPartition, idle: bool = True) -> list[int]:
    """Look at the partitions, and return those that the client hears of. They are idle if they have no records."""
    pairs = []
    for each in results:
        position = session.positions[each[:3]]
        position.partition = position.partition or Partition("t", each.partition, NO_UUID, None, 1)
        position.is_idle = idle and not each.records.size and not each.error_code
        pairs.append((position, each))
    return [each.partition for each in session.select(pairs)]


def due(session: FetchSession) -> list[int]:
    return [each.wanted.partition for each in session.due]


def test_a_session_answers_only_what_is_new(sessions: FetchSessions) -> None:
    session = begin(sessions, wanted(0), wanted(1), wanted(2))
    assert answer(session, result(0), result(1), result(2)) == [0, 1, 2]
    assert sessions.open(request(session.session_id, 1)) == (ErrorCode.NONE, session)
    assert answer(session, result(0), result(1), result(2)) == []
    assert answer(session, result(0, high_watermark=6), result(1, records=RECORDS), result(2)) == [0, 1]


def test_a_session_looks_only_at_partitions_that_are_due(sessions: FetchSessions) -> None:
    session = begin(sessions, *map(wanted, range(5)))
    assert due(session) == [0, 1, 2, 3, 4]
    answer(session, result(0), result(1, records=RECORDS), result(2, error=6), result(3), result(4))
    assert due(session) == [1, 2]
    session.positions["t", NO_UUID, 3].partition_changed()
    sessions.open(request(session.session_id, 1, wanted(1, 7), wanted(5), forgotten=(2, 4)))
    assert due(session) == [1, 3, 5]
    assert session.positions["t", NO_UUID, 3].partition._watchers == {}


def test_a_partition_that_had_records_comes_last(sessions: FetchSessions) -> None:
    session = begin(sessions, wanted(0), wanted(1))
    answer(session, result(0, records=RECORDS), result(1), idle=False)
    assert due(session) == [1, 0]


def test_an_error_is_repeated_until_it_is_gone(sessions: FetchSessions) -> None:
    session = begin(sessions, wanted(0))
    for _ in range(2):
        assert answer(session, result(0, -1, error=6)) == due(session) == [0]
    assert answer(session, result(0)) == [0]


def test_followers_take_the_places_of_consumers(sessions: FetchSessions) -> None:
    consumers = [begin(sessions, wanted(0)), begin(sessions, wanted(0))]
    followers = [sessions.open(request(0, 0, wanted(0))._replace(replica_id=each))[1] for each in (1, 2, 3)]
    assert [each.session_id > 0 for each in followers] == [True, True, False]
    for each in consumers:
        assert sessions.open(request(each.session_id, 1))[0] == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_wrong_epochs_and_unknown_sessions_are_refused(sessions: FetchSessions) -> None:
    session = begin(sessions, wanted(0))
    assert sessions.open(request(session.session_id, 2))[0] == ErrorCode.INVALID_FETCH_SESSION_EPOCH
    assert sessions.open(request(session.session_id + 1, 1))[0] == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    by_id = Wanted("", bytes(range(16)), 0, 0, 1000)
    assert sessions.open(request(session.session_id, 1, by_id))[0] == ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
    code, last = sessions.open(request(session.session_id, -1))
    assert (code, last.session_id) == (ErrorCode.NONE, 0)
    assert sessions.open(request(session.session_id, 1))[0] == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_only_unused_sessions_give_way_to_others(sessions: FetchSessions, clock: ManualClock) -> None:
    first, second = begin(sessions, wanted(0)), begin(sessions, wanted(0))
    assert begin(sessions, wanted(0)).session_id == 0
    clock.now_ms += 130_000
    sessions.open(request(first.session_id, 1))
    assert begin(sessions, wanted(0)).session_id > 0
    assert sessions.open(request(second.session_id, 1))[0] == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert sessions.open(request(first.session_id, 2))[0] == ErrorCode.NONE


def test_sessions_hold_a_limited_number_of_partitions(sessions: FetchSessions, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("corral.kafka.server.fetch.sessions.CACHED_PARTITIONS_MAX", 4)
    assert not begin(sessions, wanted(0)._replace(topic="t" * 250)).session_id
    first = begin(sessions, *map(wanted, range(3)))
    assert not begin(sessions, wanted(0), wanted(1)).session_id
    assert sessions.open(request(first.session_id, 1, wanted(3)))[0] == ErrorCode.NONE
    assert sessions.open(request(first.session_id, 2, wanted(4)))[0] == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert begin(sessions, *map(wanted, range(4))).session_id
