"""Consumer groups whose coordinator assigns: no partition has two owners, and groups settle whatever gets lost."""

from __future__ import annotations

import random
from typing import Any

import pytest

from corral.kafka.groups.classic.subscriptions import read_assignment
from corral.kafka.groups.consumer.assignors import NOTHING, Subscriber, assign_range, assign_shared, assign_uniform
from corral.kafka.groups.records import encode_record
from corral.kafka.groups.stored import GroupMetadataKey, GroupMetadataValue
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.common import TopicIdPartitions
from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest
from corral.kafka.protocol.messages.offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.support.kafka.groups import Groups, Topics

Owned = frozenset[tuple[bytes, int]]


class Client:
    """A member as the Java client behaves: it sends what has changed, and everything after an error."""

    def __init__(self, groups: Groups, name: str, topics: list[str], instance_id: str | None = None) -> None:
        self.groups = groups
        self.member_id = name
        self.topics = topics
        self.instance_id = instance_id
        self.epoch = 0
        self.owned: Owned = frozenset()
        self.assignment: Owned = frozenset()
        self.is_full = True
        self.has_changed = False

    def message(self) -> ConsumerGroupHeartbeatRequest:
        message = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id=self.member_id, member_epoch=self.epoch, instance_id=self.instance_id
        )
        if self.is_full:
            message.rebalance_timeout_ms = 60_000
            message.subscribed_topic_names = self.topics
        if self.is_full or self.has_changed:
            topics: dict[bytes, list[int]] = {}
            for topic_id, partition in sorted(self.owned):
                topics.setdefault(topic_id, []).append(partition)
            message.topic_partitions = [
                TopicIdPartitions(topic_id=topic_id, partitions=partitions) for topic_id, partitions in topics.items()
            ]
        return message

    def beat(self, *, loses_request: bool = False, loses_answer: bool = False) -> int:
        """One heartbeat. Returns the error code; -1 if the client got no answer."""
        answers = [] if loses_request else self.groups.start("consumer_group_heartbeat", self.message(), 1)
        if loses_answer or not answers:
            self.is_full = True
            return -1
        answer = answers[0]
        if answer.error_code:
            # onPartitionsLost: the client stops reading at once.
            self.epoch = 0
            self.owned = self.assignment = frozenset()
            self.is_full = True
            return int(answer.error_code)
        self.epoch = answer.member_epoch
        self.is_full = self.has_changed = False
        if answer.assignment is not None:
            self.assignment = frozenset(
                (topic.topic_id, partition)
                for topic in answer.assignment.topic_partitions
                for partition in topic.partitions
            )
        if self.owned != self.assignment:
            self.owned = self.assignment
            self.has_changed = True
        return 0

    def leave(self, epoch: int = -1) -> int:
        message = ConsumerGroupHeartbeatRequest(
            group_id="g", member_id=self.member_id, member_epoch=epoch, instance_id=self.instance_id
        )
        answer = self.groups.call("consumer_group_heartbeat", message, 1)
        self.epoch, self.owned, self.assignment, self.is_full = 0, frozenset(), frozenset(), True
        return int(answer.error_code)


def describe(groups: Groups) -> Any:
    return groups.coordinator.describe_consumer_groups(ConsumerGroupDescribeRequest(group_ids=["g"])).groups[0]


def settle(groups: Groups, clients: list[Client]) -> None:
    """Let all clients send heartbeats until nothing changes."""
    for _ in range(12):
        for client in clients:
            client.beat()
        groups.pass_time(1000)


def check_owners(groups: Groups, clients: list[Client]) -> None:
    """No two members read one partition. A client that the coordinator has given up reads on until it hears of it."""
    members = {member.member_id for member in describe(groups).members}
    owners: dict[tuple[bytes, int], str] = {}
    for client in clients:
        if client.member_id in members:
            for partition in client.owned:
                assert owners.setdefault(partition, client.member_id) == client.member_id, partition


def test_a_partition_moves_when_its_owner_has_given_it_up() -> None:
    groups = Groups(Topics(t=2))
    first, second = Client(groups, "a", ["t"]), Client(groups, "b", ["t"])
    first.beat()
    assert len(first.owned) == 2
    groups.pass_time(1000)
    second.beat()
    assert second.owned == frozenset()
    assert describe(groups).group_state == "Reconciling"
    first.beat()
    assert (len(first.owned), first.epoch) == (1, 1)
    second.beat()
    assert second.owned == frozenset()
    first.beat()
    assert first.epoch == 2
    second.beat()
    assert len(second.owned) == 1
    described = describe(groups)
    assert (described.group_state, described.group_epoch, described.assignment_epoch) == ("Stable", 2, 2)
    assert described.assignor_name == "uniform"


@pytest.mark.parametrize("seed", range(25))
def test_no_partition_has_two_owners_and_groups_settle(seed: int) -> None:
    chance = random.Random(seed)
    topics = Topics(t=chance.randrange(1, 9), u=chance.randrange(1, 4))
    groups = Groups(topics, seed=seed)
    clients = [
        Client(groups, f"m{n}", chance.choice((["t"], ["t", "u"], ["u"], ["t"])), f"i{n}" if n % 3 == 0 else None)
        for n in range(5)
    ]
    for _ in range(200):
        client = chance.choice(clients)
        act = chance.random()
        if act < 0.06:
            client.leave(-2 if client.instance_id and chance.random() < 0.5 else -1)
        elif act < 0.1:
            client.topics = chance.choice((["t"], ["t", "u"], ["u"]))
            client.is_full = True
        elif act < 0.12:
            topics.topics["t"] += 1
            groups.coordinator.topics_changed()
        elif act < 0.14:
            groups.coordinator.unload(0)
            groups.restart()
        else:
            client.beat(loses_request=chance.random() < 0.1, loses_answer=chance.random() < 0.1)
        check_owners(groups, clients)
        groups.pass_time(chance.choice((0, 200, 1500, 9000)))
    settle(groups, clients)
    check_owners(groups, clients)
    assert describe(groups).group_state == "Stable"
    for topic in ("t", "u"):
        read = [partition for client in clients for partition in client.owned if partition[0] == topics.topic_id(topic)]
        is_wanted = any(topic in client.topics for client in clients)
        assert len(read) == len(set(read)) == (topics.topics[topic] if is_wanted else 0)
    before = describe(groups)
    groups.restart()
    assert describe(groups) == before


@pytest.mark.parametrize("assign", [assign_range, assign_uniform])
@pytest.mark.parametrize("seed", range(10))
def test_assignors_give_each_partition_to_one_subscriber(assign: Any, seed: int) -> None:
    chance = random.Random(seed)
    counts = {bytes([topic]): chance.randrange(12) for topic in range(4)}
    is_equal = chance.random() < 0.5
    everything = frozenset(topic for topic in counts if chance.random() < 0.7)

    def subscription() -> frozenset[bytes]:
        return everything if is_equal else frozenset(topic for topic in counts if chance.random() < 0.6)

    members = [Subscriber(f"m{n}", None, subscription(), NOTHING) for n in range(chance.randrange(1, 7))]
    for _ in range(3):
        assigned = assign(members, counts)
        given = [partition for partitions in assigned.values() for partition in partitions]
        wanted = frozenset().union(*(member.topics for member in members))
        assert sorted(given) == [(topic, one) for topic in sorted(wanted) for one in range(counts[topic])]
        assert all({topic for topic, _ in assigned[member.member_id]} <= member.topics for member in members)
        if assign is assign_uniform:
            sizes = [len(partitions) for partitions in assigned.values()]
            if is_equal:
                assert max(sizes) - min(sizes) <= 1
            members = [member._replace(assigned=assigned[member.member_id]) for member in members]
            # Nothing moves without a reason.
            assert assign(members, counts) == assigned
        members = members[1:] or members


def test_shared_partitions_have_a_reader_and_readers_a_partition() -> None:
    for member_count in range(1, 12):
        for partition_count in range(1, 9):
            members = [Subscriber(f"m{n}", None, frozenset({b"t"}), NOTHING) for n in range(member_count)]
            assigned = assign_shared(members, {b"t": partition_count})
            assert all(assigned.values())
            assert len(frozenset().union(*assigned.values())) == partition_count
            sizes = [len(partitions) for partitions in assigned.values()]
            assert max(sizes) - min(sizes) <= 1


def test_regular_expressions_follow_new_topics() -> None:
    groups = Groups(Topics(orders=1, invoices=1))
    message = ConsumerGroupHeartbeatRequest(
        group_id="g",
        member_id="a",
        rebalance_timeout_ms=1000,
        subscribed_topic_names=[],
        subscribed_topic_regex="orders.*",
        topic_partitions=[],
    )
    answer = groups.call("consumer_group_heartbeat", message, 1)
    assert len(answer.assignment.topic_partitions) == 1
    groups.topics.topics["orders-eu"] = 1
    groups.coordinator.topics_changed()
    groups.pass_time(1000)
    same = ConsumerGroupHeartbeatRequest(group_id="g", member_id="a", member_epoch=answer.member_epoch)
    assert len(groups.call("consumer_group_heartbeat", same, 1).assignment.topic_partitions) == 2
    message.member_id = "b"
    message.subscribed_topic_regex = "(?=orders)"
    refused = groups.call("consumer_group_heartbeat", message, 1)
    assert refused.error_code == ErrorCode.INVALID_REGULAR_EXPRESSION
    assert len(describe(groups).members) == 1


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"group_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"member_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -3}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -2}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ({"topic_partitions": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": []}, ErrorCode.NONE),
        ({"server_assignor": "mine"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"member_epoch": 7}, ErrorCode.GROUP_ID_NOT_FOUND),
        ({}, ErrorCode.NONE),
    ],
)
def test_heartbeats_that_make_no_sense(fields: dict[str, Any], error: ErrorCode) -> None:
    good = {
        "group_id": "g",
        "member_id": "a",
        "rebalance_timeout_ms": 1,
        "subscribed_topic_names": ["t"],
        "topic_partitions": [],
    }
    message = ConsumerGroupHeartbeatRequest(**(good | fields))
    assert Groups().call("consumer_group_heartbeat", message, 1).error_code == error


def test_static_members_keep_their_partitions_while_they_are_away() -> None:
    groups = Groups()
    old, other = Client(groups, "a", ["t"], "i"), Client(groups, "b", ["t"])
    settle(groups, [old, other])
    partitions = old.owned
    new = Client(groups, "c", ["t"], "i")
    assert new.beat() == ErrorCode.UNRELEASED_INSTANCE_ID
    assert old.leave(-2) == 0
    assert new.beat() == 0
    assert new.owned == partitions
    old.epoch = 1
    assert old.beat() == ErrorCode.FENCED_INSTANCE_ID


def test_offsets_are_committed_with_the_epoch_of_the_partition() -> None:
    groups = Groups(Topics(t=2))
    first, second = Client(groups, "a", ["t"]), Client(groups, "b", ["t"])
    settle(groups, [first])
    mine = next(iter(first.owned))[1]

    def commit(epoch: int, partition: int = mine, version: int = 9) -> int:
        message = OffsetCommitRequest(
            group_id="g",
            member_id="a",
            generation_id_or_member_epoch=epoch,
            topics=[
                OffsetCommitRequestTopic(
                    name="t",
                    partitions=[OffsetCommitRequestPartition(partition_index=partition, committed_metadata="")],
                )
            ],
        )
        return int(groups.call("offsets.commit", message, version).topics[0].partitions[0].error_code)

    assert commit(1) == ErrorCode.NONE
    assert commit(1, version=8) == ErrorCode.UNSUPPORTED_VERSION
    settle(groups, [first, second])
    kept = next(iter(first.owned))[1]
    assert first.epoch == 2
    assert commit(1, kept) == ErrorCode.NONE
    assert commit(1, 1 - kept) == ErrorCode.STALE_MEMBER_EPOCH
    assert commit(3, kept) == ErrorCode.STALE_MEMBER_EPOCH
    first.leave(-1)
    assert commit(-1) == ErrorCode.UNKNOWN_MEMBER_ID
    second.leave(-1)
    assert commit(-1) == ErrorCode.NONE


def test_the_newest_kind_of_group_counts() -> None:
    """Kafka 3.9 does not know this protocol, and begins a classic group beside the records of the old one."""
    groups = Groups()
    Client(groups, "a", ["t"]).beat()
    value = GroupMetadataValue(protocol_type="consumer", generation=1, protocol=None, leader=None)
    groups.journal.append(0, [encode_record((GroupMetadataKey(group="g"), value))], lambda error: None)
    groups.restart()
    assert describe(groups).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    Client(groups, "a", ["t"]).beat()
    groups.restart()
    assert len(describe(groups).members) == 1


def test_classic_members_and_new_ones_share_a_group() -> None:
    """A consumer joins a classic group, which is converted, and becomes classic again when that consumer leaves."""
    groups = Groups(Topics(t=2), group_initial_rebalance_delay_ms=0)
    subscription = bytes.fromhex("0000 00000001 000174 ffffffff")
    classic = groups.join(metadata=subscription)[0]
    assignment = bytes.fromhex("0000 00000001 000174 00000002 00000000 00000001 ffffffff")
    groups.sync(classic, **{classic.member_id: assignment})
    new = Client(groups, "n", ["t"])

    def partitions() -> list[int]:
        assigned = read_assignment(groups.sync(classic)[0].assignment).assigned_partitions
        return [partition for topic in assigned for partition in topic.partitions]

    for _ in range(4):
        new.beat()
        if groups.beat(classic) == ErrorCode.REBALANCE_IN_PROGRESS:
            classic = groups.join(classic.member_id, metadata=subscription)[0]
            assert len(partitions()) <= 2
        groups.pass_time(1000)
    assert [*partitions(), *(partition for _, partition in new.owned)] in ([0, 1], [1, 0])
    groups.restart()
    assert groups.beat(classic) == ErrorCode.NONE
    assert new.leave() == 0
    assert groups.beat(classic) == ErrorCode.REBALANCE_IN_PROGRESS
    classic = groups.join(classic.member_id, metadata=subscription)[0]
    assert classic.leader == classic.member_id
    assert describe(groups).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert groups.sync(classic, **{classic.member_id: assignment})[0].assignment == assignment
    groups.restart()
    assert groups.beat(classic) == ErrorCode.NONE


def test_a_member_that_was_given_up_meanwhile_gets_no_partitions() -> None:
    """The journal needs longer than the session lasts, and then another member has the partitions."""
    groups = Groups(Topics(t=2))
    groups.journal.is_slow = True
    answers = groups.start("consumer_group_heartbeat", Client(groups, "slow", ["t"]).message(), 1)
    assert not answers
    groups.pass_time(60_000)
    groups.journal.finish()
    assert [answer.error_code for answer in answers] == [ErrorCode.UNKNOWN_MEMBER_ID]
    groups.journal.is_slow = False
    other = Client(groups, "other", ["t"])
    settle(groups, [other])
    assert len(other.owned) == 2


@pytest.mark.parametrize("outage_ms", [50_000, 700_000], ids=["member expires", "group expires"])
def test_no_member_is_told_what_the_next_coordinator_would_not_know(outage_ms: int) -> None:
    groups = Groups()
    assert Client(groups, "old", ["t"]).beat() == 0
    groups.journal.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    groups.pass_time(outage_ms)
    join = Client(groups, "new", ["t"]).message()
    for _ in range(2):
        assert groups.call("consumer_group_heartbeat", join, 1).error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
    groups.journal.error, groups.journal.is_slow = ErrorCode.NONE, True
    answers = [groups.start("consumer_group_heartbeat", join, 1) for _ in range(2)]
    assert answers == [[], []]
    groups.journal.finish()
    assert [each.error_code for (each,) in answers] == [0, 0]
    groups.restart()
    assert list(groups.coordinator.registry.find("g").members) == ["new"]
