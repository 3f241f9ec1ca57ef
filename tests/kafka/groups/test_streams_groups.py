"""Streams groups: every task has one owner, and the application gets the topics that it needs."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest

from corral.kafka.groups.streams.member import as_task_ids, read_tasks
from corral.kafka.groups.streams.tasks import NO_TASKS, Role, Task, Tasks
from corral.kafka.groups.streams.topology import Plan, Status, plan
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.streams_groups import (
    CopartitionGroup,
    Endpoint,
    StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest,
    Subtopology,
    TopicInfo,
    Topology,
)
from tests.support.kafka.groups import Groups, Topics


def topic(name: str, partitions: int = 0) -> TopicInfo:
    return TopicInfo(name=name, partitions=partitions)


def counted(name: str = "t") -> list[Subtopology]:
    """Reads a topic, groups its records anew, and counts them."""
    return [
        Subtopology(subtopology_id="0", source_topics=[name], repartition_sink_topics=["again"]),
        Subtopology(
            subtopology_id="1", repartition_source_topics=[topic("again")], state_changelog_topics=[topic("counts")]
        ),
    ]


def missing(found: Plan) -> dict[str, int]:
    return {each.name: each.partitions for each in found.missing}


def problem(found: Plan) -> tuple[Status, str]:
    assert found.problem is not None
    return found.problem


def test_topics_of_the_application_are_as_large_as_those_that_it_reads() -> None:
    assert missing(plan(counted(), Topics(t=4))) == {"again": 4, "counts": 4}
    ready = plan(counted(), Topics(t=4, again=4, counts=4))
    assert {name: (part.sources, part.tasks) for name, part in ready.parts.items()} == {
        "0": (("t",), 4),
        "1": (("again",), 4),
    }
    assert problem(plan(counted(), Topics())) == (Status.MISSING_SOURCE_TOPICS, "Source topics are missing: t.")
    status, text = problem(plan(counted(), Topics(t=4, again=4, counts=3)))
    assert status == Status.INCORRECTLY_PARTITIONED_TOPICS
    assert "counts has 3 partitions instead of 4" in text


def test_joined_topics_have_equally_many_partitions() -> None:
    def joined(own: int = 0) -> list[Subtopology]:
        group = CopartitionGroup(source_topics=[0], repartition_source_topics=[0])
        return [
            Subtopology(subtopology_id="0", source_topics=["small"], repartition_sink_topics=["again"]),
            Subtopology(
                subtopology_id="1",
                source_topics=["large"],
                repartition_source_topics=[topic("again", own)],
                copartition_groups=[group],
            ),
        ]

    topics = Topics(small=2, large=6)
    assert missing(plan(joined(), topics)) == {"again": 6}
    status, text = problem(plan(joined(own=3), topics))
    assert status == Status.INCORRECTLY_PARTITIONED_TOPICS
    assert "again (3), large (6)" in text


def test_a_pattern_finds_topics_of_others_only() -> None:
    parts = [
        Subtopology(subtopology_id="0", source_topic_regex=["t.*|counts"], state_changelog_topics=[topic("counts")])
    ]
    assert plan(parts, Topics(t1=1, t2=3, counts=3)).parts["0"].sources == ("t1", "t2")
    assert problem(plan(parts, Topics(u=1)))[0] == Status.MISSING_SOURCE_TOPICS


class Instance:
    """A member as the Java client behaves."""

    def __init__(self, groups: Groups, name: str, process: str, **fields: Any) -> None:
        self.groups = groups
        self.member_id = name
        self.process = process
        self.fields = {"topology": Topology(subtopologies=counted()), **fields}
        self.epoch = 0
        self.owned: Tasks = NO_TASKS
        self.reported: Tasks | None = None
        """What the coordinator has heard of; None if everything has to be said again."""
        self.statuses: dict[int, str] = {}

    def message(self) -> StreamsGroupHeartbeatRequest:
        message = StreamsGroupHeartbeatRequest(group_id="g", member_id=self.member_id, member_epoch=self.epoch)
        if self.epoch == 0:
            message.rebalance_timeout_ms = 60_000
            message.process_id = self.process
            for name, value in self.fields.items():
                setattr(message, name, value)
        if self.owned != self.reported:
            message.active_tasks = as_task_ids(self.owned, Role.ACTIVE)
            message.standby_tasks = as_task_ids(self.owned, Role.STANDBY)
            message.warmup_tasks = []
        return message

    def beat(self, *, loses_request: bool = False, loses_answer: bool = False) -> int:
        """One heartbeat. Returns the error code; -1 if the client got no answer."""
        message = self.message()
        answers = [] if loses_request else self.groups.start("streams_group_heartbeat", message, 1)
        if loses_answer or not answers:
            self.reported = None
            return -1
        (answer,) = answers
        if answer.error_code:
            self.forget()
            return int(answer.error_code)
        self.reported = self.owned
        self.epoch = answer.member_epoch
        self.statuses = {each.status_code: each.status_detail for each in answer.status}
        if answer.active_tasks is not None:
            self.owned = read_tasks(answer.active_tasks, answer.standby_tasks)
        return 0

    def leave(self) -> None:
        self.epoch = -1
        self.groups.call("streams_group_heartbeat", self.message(), 1)
        self.forget()

    def forget(self) -> None:
        """Begin anew."""
        self.epoch = 0
        self.owned = NO_TASKS
        self.reported = None


def groups_with_topics(**config: Any) -> Groups:
    config = {"group_streams_initial_rebalance_delay_ms": 0, "group_streams_assignment_interval_ms": 0, **config}
    return Groups(Topics(t=4, again=4, counts=4), **config)


def check_owners(members: list[Instance]) -> None:
    active = Counter(task[1:] for member in members for task in member.owned if task.role is Role.ACTIVE)
    copies = Counter((member.process, *task[1:]) for member in members for task in member.owned)
    assert max(active.values(), default=0) <= 1, "a task has two owners"
    assert max(copies.values(), default=0) <= 1, "a process has two copies of a task"


@pytest.mark.parametrize("seed", range(12))
def test_no_task_ever_has_two_owners(seed: int) -> None:
    chance = random.Random(seed)
    groups = groups_with_topics(group_streams_num_standby_replicas=seed % 3)
    members = [Instance(groups, f"m{index}", f"p{index // 2}") for index in range(5)]
    for _ in range(300):
        member = chance.choice(members)
        step = chance.random()
        if step < 0.03:
            member.leave()
        elif step < 0.05:
            groups.restart()
        elif step < 0.07:
            groups.topics.topics.update(dict.fromkeys(("t", "again", "counts"), chance.randint(1, 6)))
            groups.coordinator.topics_changed()
        else:
            member.beat(loses_request=step < 0.1, loses_answer=step < 0.15)
        groups.pass_time(chance.randint(1, 500))
        check_owners(members)
    for _ in range(8):
        for member in members:
            member.beat()
            check_owners(members)
    active = {task[1:] for member in members for task in member.owned if task.role is Role.ACTIVE}
    assert active == {(part, partition) for part in "01" for partition in range(groups.topics.topics["t"])}
    (described,) = groups.coordinator.describe_streams_groups(StreamsGroupDescribeRequest(group_ids=["g"])).groups
    assert described.group_state == "Stable"


def test_members_wait_for_each_other_and_for_topics() -> None:
    groups = Groups(Topics(t=2), group_streams_initial_rebalance_delay_ms=3000)
    first, second = Instance(groups, "a", "p"), Instance(groups, "b", "q")
    assert first.beat() == 0
    assert first.statuses == {Status.MISSING_INTERNAL_TOPICS: "Internal topics are missing: again, counts."}
    groups.topics.topics |= {"again": 2, "counts": 2}
    groups.coordinator.topics_changed()
    assert first.beat() == second.beat() == 0
    assert Status.ASSIGNMENT_DELAYED in second.statuses
    groups.pass_time(3000)
    for _ in range(3):
        assert first.beat() == second.beat() == 0
    assert len(first.owned) == len(second.owned) == 2


def test_another_version_begins_when_the_old_one_has_ended() -> None:
    groups = groups_with_topics()
    old = Instance(groups, "a", "p")
    old.beat()
    new = Instance(groups, "b", "q", topology=Topology(epoch=1, subtopologies=counted("other")))
    assert new.beat() == ErrorCode.INVALID_REQUEST
    groups.topics.topics["other"] = 4
    old.leave()
    assert new.beat() == 0
    assert {task.subtopology_id for task in new.owned} == {"0", "1"}
    assert old.beat() == 0, "one that is behind may join, and is told so"
    assert Status.STALE_TOPOLOGY in old.statuses


def test_everybody_hears_of_a_shutdown_and_of_addresses() -> None:
    groups = groups_with_topics()
    one = Instance(groups, "a", "p", user_endpoint=Endpoint(host="h", port=1))
    other = Instance(groups, "b", "q", shutdown_application=True)
    for _ in range(4):
        one.beat()
        other.beat()
    assert Status.SHUTDOWN_APPLICATION in one.statuses
    (found,) = groups.coordinator.describe_streams_groups(StreamsGroupDescribeRequest(group_ids=["g"])).groups
    message = one.message()
    message.endpoint_information_epoch = -1
    (address,) = groups.call("streams_group_heartbeat", message, 1).partitions_by_user_endpoint
    assert (address.user_endpoint.host, address.user_endpoint.port) == ("h", 1)
    partitions = {(each.topic, partition) for each in address.active_partitions for partition in each.partitions}
    assert partitions == {({"0": "t", "1": "again"}[task.subtopology_id], task.partition) for task in one.owned}
    assert [member.member_id for member in found.members] == ["a", "b"]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"topology": None}, ErrorCode.INVALID_REQUEST),
        ({"process_id": None}, ErrorCode.INVALID_REQUEST),
        ({"active_tasks": as_task_ids([Task(Role.ACTIVE, "0", 0)], Role.ACTIVE)}, ErrorCode.INVALID_REQUEST),
        ({"topology": Topology(subtopologies=counted()[1:])}, ErrorCode.STREAMS_INVALID_TOPOLOGY),
        (
            {"topology": Topology(subtopologies=[Subtopology(subtopology_id="0", source_topic_regex=["("])])},
            ErrorCode.STREAMS_INVALID_TOPOLOGY,
        ),
    ],
)
def test_what_contradicts_itself_is_refused(fields: dict[str, Any], error: ErrorCode) -> None:
    groups = groups_with_topics()
    message = Instance(groups, "a", "p").message()
    for name, value in fields.items():
        setattr(message, name, value)
    assert groups.call("streams_group_heartbeat", message, 1).error_code == error
