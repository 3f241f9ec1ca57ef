"""Committed offsets: stored before they are confirmed, kept while they are needed, whole or absent in transactions."""

from __future__ import annotations

from typing import Any

import pytest

from corral.kafka.groups.offsets.committed import CommittedOffset
from corral.kafka.groups.offsets.records import OffsetReader, encode_offsets
from corral.kafka.groups.ports import Caller
from corral.kafka.groups.records import decode_record
from corral.kafka.groups.stored import OffsetCommitKey, OffsetCommitValue
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from corral.kafka.protocol.messages.groups import DescribeGroupsRequest, LeaveGroupRequest
from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
)
from corral.kafka.protocol.messages.streams_groups import StreamsGroupHeartbeatRequest, Subtopology, Topology
from corral.kafka.protocol.messages.transactions import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import CONTROL, TRANSACTIONAL, Record, build_batch
from tests.support.kafka.groups import Groups, Topics
from tests.support.kafka.offset_commits import commit_request

SUBSCRIPTION = bytes.fromhex("0000 00000001 000174 ffffffff")
DAY_MS = 86_400_000


def commit(groups: Groups, offset: int, *, version: int = 9, **fields: Any) -> int:
    answer = groups.call("offsets.commit", commit_request(offset, **fields), version)
    return int(answer.topics[0].partitions[0].error_code)


def fetch(groups: Groups, topic: str = "t", partition: int = 0, *, stable: bool = False) -> Any:
    """Offset, or the error code."""
    topics = [OffsetFetchRequestTopics(name=topic, partition_indexes=[partition])]
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=topics)], require_stable=stable)
    found = groups.coordinator.offsets.fetch(request, Caller("c", "127.0.0.1", 9)).groups[0].topics[0].partitions[0]
    return ErrorCode(found.error_code) if found.error_code else found.committed_offset


def test_an_offset_shows_when_it_is_replicated() -> None:
    groups = Groups()
    groups.journal.is_slow = True
    answers = groups.start("offsets.commit", commit_request(5), 9)
    assert not answers
    assert fetch(groups) == -1
    groups.journal.finish()
    assert answers[0].topics[0].partitions[0].error_code == 0
    assert fetch(groups) == 5
    groups.restart()
    assert fetch(groups) == 5


def test_a_failed_write_leaves_the_old_offset() -> None:
    groups = Groups()
    assert commit(groups, 5) == 0
    groups.journal.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert commit(groups, 6) == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert fetch(groups) == 5


@pytest.mark.parametrize("version", range(11))
def test_every_version_finds_what_was_committed(version: int) -> None:
    groups = Groups()
    assert commit(groups, 7, version=version, by_id=version >= 10) == 0
    if version < 8:
        topics = [OffsetFetchRequestTopic(name="t", partition_indexes=[0, 1])]
        request = OffsetFetchRequest(group_id="g", topics=topics)
    else:
        by_id = Topics.topic_id("t") if version >= 10 else bytes(16)
        named = OffsetFetchRequestTopics(name="" if version >= 10 else "t", topic_id=by_id, partition_indexes=[0, 1])
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=[named])])
    response = groups.coordinator.offsets.fetch(request, Caller("c", "127.0.0.1", version))
    response = type(response).decode(bytes(response.encode(version)), version)
    topic = response.topics[0] if version < 8 else response.groups[0].topics[0]
    assert [(one.committed_offset, one.metadata) for one in topic.partitions] == [(7, "m"), (-1, "")]


def test_who_may_commit() -> None:
    groups = Groups(group_initial_rebalance_delay_ms=0, offset_metadata_max_bytes=3)
    assert commit(groups, 1, generation_id_or_member_epoch=4, member_id="x") == ErrorCode.ILLEGAL_GENERATION
    assert commit(groups, 1, topic="missing") == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert commit(groups, 1) == ErrorCode.NONE
    member = groups.form(1, metadata=SUBSCRIPTION)[0]
    me = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation_id}
    assert commit(groups, 2, **me) == ErrorCode.NONE
    assert commit(groups, 3) == ErrorCode.UNKNOWN_MEMBER_ID
    assert commit(groups, 3, **(me | {"generation_id_or_member_epoch": 9})) == ErrorCode.ILLEGAL_GENERATION
    groups.join(member.member_id, metadata=SUBSCRIPTION)
    assert commit(groups, 3, **(me | {"generation_id_or_member_epoch": 2})) == ErrorCode.REBALANCE_IN_PROGRESS
    request = commit_request(1)
    request.topics[0].partitions[0].committed_metadata = "long"
    answer = Groups(offset_metadata_max_bytes=3).call("offsets.commit", request)
    assert answer.topics[0].partitions[0].error_code == ErrorCode.OFFSET_METADATA_TOO_LARGE


@pytest.mark.parametrize("is_committed", [True, False])
@pytest.mark.parametrize("is_restarted", [True, False])
def test_offsets_of_a_transaction_count_when_it_is_committed(*, is_committed: bool, is_restarted: bool) -> None:
    groups = Groups()
    commit(groups, 1)
    one = TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=9, committed_metadata="")
    request = TxnOffsetCommitRequest(
        transactional_id="x",
        group_id="g",
        producer_id=5,
        producer_epoch=0,
        topics=[TxnOffsetCommitRequestTopic(name="t", partitions=[one])],
    )
    groups.journal.is_slow = True
    answers = groups.start("offsets.commit_transactional", request, 3)
    assert fetch(groups, stable=True) == ErrorCode.UNSTABLE_OFFSET_COMMIT
    assert not answers
    groups.journal.finish()
    groups.journal.is_slow = False
    assert answers[0].topics[0].partitions[0].error_code == 0
    if is_restarted:
        groups.restart()
    assert fetch(groups) == 1
    assert fetch(groups, stable=True) == ErrorCode.UNSTABLE_OFFSET_COMMIT
    key = bytes([0, 0, 0, is_committed])
    marker = build_batch([Record(0, 0, key, bytes(6))], attributes=CONTROL | TRANSACTIONAL, producer_id=5)
    groups.journal.append_batch(0, marker, lambda error: None)
    groups.coordinator.complete_transaction(0, 5, is_committed=is_committed)
    assert fetch(groups, stable=True) == (9 if is_committed else 1)
    groups.restart()
    assert fetch(groups, stable=True) == (9 if is_committed else 1)


def delete(groups: Groups, topic: str = "t") -> tuple[int, int]:
    partitions = [OffsetDeleteRequestPartition(partition_index=0)]
    request = OffsetDeleteRequest(group_id="g", topics=[OffsetDeleteRequestTopic(name=topic, partitions=partitions)])
    answers: list[Any] = []
    groups.coordinator.delete_offsets(request, answers.append)
    topics = answers[0].topics
    return answers[0].error_code, topics[0].partitions[0].error_code if topics else 0


def state(groups: Groups) -> str:
    described = groups.coordinator.describe_groups(DescribeGroupsRequest(groups=["g"]), Caller("c", "127.0.0.1", 5))
    return str(described.groups[0].group_state)


def test_offsets_are_deleted_unless_a_member_reads_the_topic() -> None:
    groups = Groups(group_initial_rebalance_delay_ms=0)
    assert delete(groups) == (ErrorCode.GROUP_ID_NOT_FOUND, 0)
    commit(groups, 1)
    commit(groups, 1, topic="u")
    member = groups.form(1, metadata=SUBSCRIPTION)[0]
    assert delete(groups) == (0, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC)
    assert delete(groups, "u") == (0, 0)
    assert (fetch(groups), fetch(groups, "u")) == (1, -1)
    groups.call("leave_group", LeaveGroupRequest(group_id="g", member_id=member.member_id), 2)
    assert delete(groups) == (0, 0)
    assert state(groups) == "Dead"
    groups.restart()
    assert state(groups) == "Dead"


def test_offsets_go_with_their_topic() -> None:
    groups = Groups()
    commit(groups, 1)
    commit(groups, 2, topic="u")
    groups.coordinator.topics_deleted(["t"])
    assert (fetch(groups), fetch(groups, "u")) == (-1, 2)
    groups.coordinator.topics_deleted(["u"])
    assert state(groups) == "Dead"


def test_offsets_expire_a_week_after_the_last_member_has_left() -> None:
    groups = Groups(group_initial_rebalance_delay_ms=0)
    member = groups.form(1, metadata=SUBSCRIPTION, session_timeout_ms=1_800_000)[0]
    me = {"member_id": member.member_id, "generation_id_or_member_epoch": member.generation_id}
    commit(groups, 1, **me)
    commit(groups, 1, topic="u", **me)
    for _ in range(8 * 48):
        groups.pass_time(DAY_MS // 48 - 1)
        assert groups.beat(member) == 0
    assert (fetch(groups), fetch(groups, "u")) == (1, -1)
    groups.call("leave_group", LeaveGroupRequest(group_id="g", member_id=member.member_id), 2)
    groups.pass_time(6 * DAY_MS)
    groups.restart()
    assert fetch(groups) == 1
    groups.pass_time(DAY_MS + 3_600_000)
    assert fetch(groups) == -1
    assert state(groups) == "Dead"


def with_offsets() -> Groups:
    groups = Groups(offsets_retention_check_interval_ms=100, group_streams_initial_rebalance_delay_ms=0)
    commit(groups, 1)
    commit(groups, 1, topic="u")
    return groups


def after_days(groups: Groups, days: int) -> tuple[int, int]:
    """The offsets of both topics after a check. Only the wall clock moves that far, so sessions last."""
    groups.ahead_ms += days * DAY_MS
    groups.pass_time(100)
    return fetch(groups), fetch(groups, "u")


def test_nothing_expires_before_a_classic_group_is_stable() -> None:
    groups = with_offsets()
    joined = groups.join(metadata=SUBSCRIPTION)
    assert after_days(groups, 8) == (1, 1)
    assert delete(groups) == (0, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC)
    groups.pass_time(3000)
    assert after_days(groups, 8) == (1, 1)
    groups.sync(joined[0])
    assert after_days(groups, 0) == (1, -1)


@pytest.mark.parametrize("fields", [{"protocol_type": "connect", "metadata": SUBSCRIPTION}, {"metadata": b""}])
def test_nothing_expires_while_subscriptions_are_not_understood(fields: dict[str, Any]) -> None:
    groups = with_offsets()
    groups.form(1, **fields)
    assert after_days(groups, 8) == (1, 1)


@pytest.mark.parametrize(("instance_id", "error"), [(None, ErrorCode.NONE), ("i", ErrorCode.UNKNOWN_MEMBER_ID)])
def test_only_an_old_producer_commits_without_a_generation(instance_id: str | None, error: ErrorCode) -> None:
    groups = Groups()
    groups.form(1, instance_id="i")
    topic = TxnOffsetCommitRequestTopic(name="t", partitions=[TxnOffsetCommitRequestPartition(committed_offset=2)])
    request = TxnOffsetCommitRequest(group_id="g", producer_id=5, group_instance_id=instance_id, topics=[topic])
    assert groups.call("offsets.commit_transactional", request, 3).topics[0].partitions[0].error_code == error


def test_a_static_member_that_returns_with_other_topics_keeps_their_offsets() -> None:
    groups = with_offsets()
    groups.form(1, instance_id="i", metadata=SUBSCRIPTION.replace(b"t", b"u"))
    groups.join(instance_id="i", metadata=SUBSCRIPTION)
    assert after_days(groups, 8)[0] == 1


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("kind", ["names", "pattern", "streams", "streams without a source"])
def test_old_offsets_outlast_the_last_member_by_a_week(kind: str, *, is_restarted: bool) -> None:
    groups = with_offsets()
    request: Any = ConsumerGroupHeartbeatRequest(subscribed_topic_names=["t"], topic_partitions=[])
    method = "consumer_group_heartbeat"
    if kind == "pattern":
        request = ConsumerGroupHeartbeatRequest(subscribed_topic_regex="t.*", topic_partitions=[])
        del groups.topics.topics["t"]  # this broker hears of the topic late
    elif kind != "names":
        part = Subtopology(subtopology_id="0", source_topics=["t"] if kind == "streams" else ["t", "missing"])
        request = StreamsGroupHeartbeatRequest(process_id="p", topology=Topology(subtopologies=[part]))
        request.active_tasks = request.standby_tasks = request.warmup_tasks = []
        method = "streams_group_heartbeat"
    request.group_id, request.member_id, request.rebalance_timeout_ms = "g", "m", 60_000
    assert groups.call(method, request, 1).error_code == 0
    if is_restarted:
        groups.restart()
    kept, unread = after_days(groups, 8)
    assert kept == 1
    assert unread == -1 or kind == "streams without a source"
    assert groups.call(method, type(request)(group_id="g", member_id="m", member_epoch=-1), 1).error_code == 0
    if is_restarted:
        groups.restart()
    assert after_days(groups, 6)[0] == 1
    assert after_days(groups, 1) == (-1, -1)


def test_an_offset_that_is_set_for_an_empty_group_lasts_a_week() -> None:
    groups = with_offsets()
    groups.form(1, metadata=SUBSCRIPTION)
    groups.pass_time(20_000)
    after_days(groups, 6)
    commit(groups, 2)
    assert after_days(groups, 2) == (2, -1)


@pytest.mark.parametrize("is_check_first", [False, True])
@pytest.mark.parametrize("is_transactional", [False, True])
def test_expiry_spares_a_commit_that_is_being_replicated(*, is_check_first: bool, is_transactional: bool) -> None:
    groups = with_offsets()
    groups.journal.is_slow = True
    groups.ahead_ms = 8 * DAY_MS
    groups.pass_time(100 * is_check_first)
    if is_transactional:
        topic = TxnOffsetCommitRequestTopic(name="t", partitions=[TxnOffsetCommitRequestPartition(committed_offset=2)])
        groups.start(
            "offsets.commit_transactional", TxnOffsetCommitRequest(group_id="g", producer_id=5, topics=[topic])
        )
    else:
        groups.start("offsets.commit", commit_request(2))
    groups.pass_time(100)
    groups.journal.finish()
    for _ in range(2):
        groups.coordinator.complete_transaction(0, 5, is_committed=True)
        assert (fetch(groups), fetch(groups, "u")) == (2, -1)
        groups.restart()


@pytest.mark.parametrize("jump_ms", [-3_600_000, 3_600_000])
def test_a_clock_that_is_set_neither_expires_members_nor_keeps_them(jump_ms: int) -> None:
    groups = Groups(group_initial_rebalance_delay_ms=0)
    member = groups.form(1, session_timeout_ms=10_000)[0]
    groups.ahead_ms = jump_ms
    groups.pass_time(5000)
    assert groups.beat(member) == 0
    groups.pass_time(9999)
    assert state(groups) == "Stable"
    groups.pass_time(1)
    assert state(groups) == "Empty"


def test_an_explicit_retention_wins() -> None:
    groups = Groups()
    commit(groups, 1, retention_time_ms=1000, version=2)
    groups.restart()
    groups.pass_time(700_000)
    assert fetch(groups) == -1


def test_large_commits_are_written_in_several_batches() -> None:
    groups = Groups(Topics(t=12_000))
    partitions = [OffsetCommitRequestPartition(partition_index=n, committed_metadata="") for n in range(12_000)]
    topics = [OffsetCommitRequestTopic(name="t", partitions=partitions)]
    answer = groups.call("offsets.commit", OffsetCommitRequest(group_id="g", topics=topics))
    assert {one.error_code for one in answer.topics[0].partitions} == {0}
    assert len(groups.journal.batches) == 3
    assert all(len(batch) < 1 << 20 for batch in groups.journal.batches)


def test_other_brokers_groups_are_refused() -> None:
    groups = Groups()
    groups.coordinator.unload(0)
    assert commit(groups, 1) == ErrorCode.NOT_COORDINATOR
    groups.coordinator.start_loading(0, 2)
    assert commit(groups, 1) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS


@pytest.mark.parametrize("expire_timestamp", [-1, 99])
def test_records_of_offsets_are_those_of_the_schema(expire_timestamp: int) -> None:
    committed = CommittedOffset(5, 3 if expire_timestamp < 0 else -1, "mé", 77, expire_timestamp)
    ((key, value), (_, deletion)) = encode_offsets("g", [("tü", 4, committed), ("tü", 5, None)])
    assert deletion is None
    assert decode_record(key, value) == (
        OffsetCommitKey(group="g", topic="tü", partition=4),
        OffsetCommitValue(
            offset=5,
            leader_epoch=committed.leader_epoch,
            metadata="mé",
            commit_timestamp=77,
            expire_timestamp=expire_timestamp,
        ),
    )
    assert OffsetReader().read(key, value, 0) == ("g", "tü", 4, committed)
    with pytest.raises(ProtocolError):
        OffsetReader().read(key, value[:9], 0)
