"""Heartbeats of streams groups: a member joins, gets to its tasks step by step, and leaves."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from corral.kafka.groups import membership
from corral.kafka.groups.group import GroupContext
from corral.kafka.groups.membership import JOIN, find_member
from corral.kafka.groups.ports import Caller
from corral.kafka.groups.records import StoredRecord
from corral.kafka.groups.streams.group import StreamsGroup
from corral.kafka.groups.streams.member import StreamsMember, as_task_ids, read_tasks
from corral.kafka.groups.streams.tasks import Role
from corral.kafka.groups.streams.topology import Status
from corral.kafka.groups.topic_patterns import InvalidPatternError, matching_topics
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.streams_groups import (
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    StreamsGroupStatus,
    TopicInfo,
    Topology,
)

HeartbeatReply = Callable[[StreamsGroupHeartbeatResponse], None]

_TASK_OFFSET_INTERVAL_MS = 60_000
"""How often members may report how far their tasks are. This coordinator does not use it."""


def check_heartbeat(message: StreamsGroupHeartbeatRequest) -> None:
    """Refuse a request that contradicts itself. Raises RequestError."""
    problem = membership.problem_of(message)
    if not problem and message.member_epoch == JOIN:
        owned = (message.active_tasks, message.standby_tasks, message.warmup_tasks)
        if any(tasks is None or tasks for tasks in owned):
            problem = "a member that joins must say that it owns no tasks"
        elif not message.process_id:
            problem = "a member that joins must have a process id"
        elif message.topology is None:
            problem = "a member that joins must have a topology"
    elif not problem and message.topology is not None:
        problem = "only a member that joins can have a topology"
    if problem:
        raise RequestError(ErrorCode.INVALID_REQUEST, problem)
    if message.topology is not None:
        _check_topology(message.topology)


def _check_topology(topology: Topology) -> None:
    """Raise RequestError if the parts of a topology do not fit together."""
    written = {name for each in topology.subtopologies for name in each.repartition_sink_topics}
    for each in topology.subtopologies:
        problem = ""
        for pattern in each.source_topic_regex:
            try:
                matching_topics(pattern, ())
            except InvalidPatternError as error:
                raise RequestError(ErrorCode.STREAMS_INVALID_TOPOLOGY, str(error)) from None
        if any(topic.partitions for topic in each.state_changelog_topics):
            problem = "has a changelog topic with a number of partitions, which the broker decides"
        for topic in each.repartition_source_topics:
            if topic.name not in written:
                problem = f"reads the repartition topic {topic.name}, which no subtopology writes"
        for group in each.copartition_groups:
            positions = (
                (group.source_topics, each.source_topics),
                (group.source_topic_regex, each.source_topic_regex),
                (group.repartition_source_topics, each.repartition_source_topics),
            )
            if not all(0 <= index < len(topics) for indexes, topics in positions for index in indexes):
                problem = "has a copartition group with a topic that does not exist"
        if problem:
            text = f"the subtopology {each.subtopology_id} {problem}"
            raise RequestError(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)


def heartbeat(
    group: StreamsGroup,
    context: GroupContext,
    message: StreamsGroupHeartbeatRequest,
    caller: Caller,
    reply: HeartbeatReply,
    now_ms: int,
) -> Sequence[TopicInfo]:
    """One heartbeat of a member that stays in the group. Returns the topics to create for it. Raises RequestError."""
    records: list[StoredRecord] = []
    topology = message.topology
    is_replaced = topology is not None and _replaces(group, message.member_id, topology)
    owned = None
    if message.active_tasks is not None:
        owned = read_tasks(message.active_tasks, message.standby_tasks or ())

    def make(member_id: str) -> StreamsMember:
        return StreamsMember(member_id, message.instance_id)

    size_max = context.config.group_streams_max_size
    member, is_new = find_member(group, context, message, owned, size_max, make, records)
    if topology is not None and is_replaced:
        records.append(group.set_topology(topology))
    had = member.assigned.keys()
    is_changed = _update(group, member, message, caller)
    membership.advance(group, member, owned, records, now_ms, is_changed=is_changed, is_new=is_new)

    response = StreamsGroupHeartbeatResponse(
        member_id=member.member_id,
        member_epoch=member.epoch,
        heartbeat_interval_ms=group.heartbeat_interval_ms(member, now_ms),
        task_offset_interval_ms=_TASK_OFFSET_INTERVAL_MS,
        status=_statuses(group, member, now_ms),
        endpoint_information_epoch=group.endpoint_epoch,
    )
    # A member that has not got the last response says what it has.
    is_behind = owned is not None and owned != member.assigned.keys()
    if message.member_epoch == JOIN or member.assigned.keys() != had or is_behind:
        response.active_tasks = as_task_ids(member.assigned, Role.ACTIVE)
        response.standby_tasks = as_task_ids(member.assigned, Role.STANDBY)
        response.warmup_tasks = []
    if message.endpoint_information_epoch != group.endpoint_epoch:
        response.partitions_by_user_endpoint = group.endpoints()

    def stored(error: ErrorCode) -> None:
        reply(StreamsGroupHeartbeatResponse(error_code=error, status=None) if error else response)

    group.save_heartbeat(member, records, stored)
    return group.plan.missing


def _replaces(group: StreamsGroup, member_id: str, topology: Topology) -> bool:
    """Whether a member brings the group another topology. Raises RequestError if other members have the old one."""
    current = group.topology
    if current is None or (current != topology and not group.members.keys() - {member_id}):
        return True
    if current != topology and current.epoch <= topology.epoch:
        text = f"the members of {group.group_id} run another version of the application: end all of them first"
        raise RequestError(ErrorCode.INVALID_REQUEST, text)
    return False


def _update(group: StreamsGroup, member: StreamsMember, message: StreamsGroupHeartbeatRequest, caller: Caller) -> bool:
    """Take over what a heartbeat says about a member. Whether that has changed."""
    before = member.metadata_value()
    member.may_describe = caller.may_describe
    if message.rack_id is not None:
        member.rack_id = message.rack_id
    if message.rebalance_timeout_ms != -1:
        member.rebalance_timeout_ms = message.rebalance_timeout_ms
    if message.process_id is not None and message.process_id != member.process_id:
        group.move_member(member, message.process_id)
    if message.user_endpoint is not None:
        member.endpoint = message.user_endpoint
    if message.client_tags is not None:
        member.tags = message.client_tags
    if message.topology is not None:
        member.topology_epoch = message.topology.epoch
        member.client_id = caller.client_id
        member.client_host = caller.client_host
    if message.shutdown_application:
        group.shutdown_by = member.member_id
    return member.metadata_value() != before


def _statuses(group: StreamsGroup, member: StreamsMember, now_ms: int) -> list[StreamsGroupStatus]:
    """What a member should know about its group."""
    found = []
    if group.topology is not None and member.topology_epoch < group.topology.epoch:
        text = f"The member has version {member.topology_epoch} of the topology, the group {group.topology.epoch}."
        found.append((Status.STALE_TOPOLOGY, text))
    if group.plan.problem is not None:
        found.append(group.plan.problem)
    elif group.epoch > group.assignment_epoch and group.is_delayed(now_ms):
        found.append((Status.ASSIGNMENT_DELAYED, "Tasks are assigned soon: other members may still join."))
    if group.shutdown_by:
        text = f"The member {group.shutdown_by} has asked all members to end."
        found.append((Status.SHUTDOWN_APPLICATION, text))
    return [StreamsGroupStatus(status_code=code, status_detail=text) for code, text in found]


def leave(group: StreamsGroup, message: StreamsGroupHeartbeatRequest, reply: HeartbeatReply, now_ms: int) -> None:
    """A member leaves, or a static member leaves for a short time. Raises RequestError."""
    records = membership.leave(group, message, now_ms)
    response = StreamsGroupHeartbeatResponse(member_id=message.member_id, member_epoch=message.member_epoch, status=[])
    # The member is gone in any case: there is nothing to gain from telling it about a failed write.
    group.save(records, lambda _: reply(response))
