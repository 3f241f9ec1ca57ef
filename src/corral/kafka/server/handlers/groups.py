"""Requests of classic groups, and those about groups of any kind."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.groups.group import RequestError
from corral.kafka.groups.ports import Caller
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import (
    DeletableGroupResult,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeGroupsRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    ListGroupsRequest,
    ListGroupsResponse,
    SyncGroupRequest,
)
from corral.system.turns import gather_in_turns

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker
    from corral.kafka.server.requests.request import Request


def caller(request: Request) -> Caller:
    """The client of a request, as the coordinator sees it."""
    return Caller(request.client_id, request.client_host, request.version)


def join_group(broker: Broker, request: Request) -> None:
    """Answered when the rebalance has ended."""
    assert isinstance(request.message, JoinGroupRequest)
    broker.groups.join_group(request.message, caller(request), request.reply, broker.clock.monotonic_ms())


def sync_group(broker: Broker, request: Request) -> None:
    """Answered when the leader's assignments are stored."""
    assert isinstance(request.message, SyncGroupRequest)
    broker.groups.sync_group(request.message, caller(request), request.reply, broker.clock.monotonic_ms())


def heartbeat(broker: Broker, request: Request) -> None:
    """Keep a member in its group."""
    assert isinstance(request.message, HeartbeatRequest)
    request.reply(broker.groups.heartbeat(request.message, broker.clock.monotonic_ms()))


def leave_group(broker: Broker, request: Request) -> None:
    """Remove members."""
    assert isinstance(request.message, LeaveGroupRequest)
    broker.groups.leave_group(request.message, caller(request), request.reply, broker.clock.monotonic_ms())


def describe_groups(broker: Broker, request: Request) -> None:
    """State and members of classic groups."""
    assert isinstance(request.message, DescribeGroupsRequest)
    response = broker.groups.describe_groups(request.message, caller(request))
    if request.message.include_authorized_operations:
        for group in response.groups:
            if not group.error_code:
                group.authorized_operations = GROUP_OPERATIONS
    request.reply(response)


async def list_groups(broker: Broker, request: Request) -> None:
    """All groups that this broker coordinates."""
    assert isinstance(request.message, ListGroupsRequest)
    if broker.groups.is_loading:
        request.reply(ListGroupsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS))
    else:
        await request.reply_with_list(ListGroupsResponse(), "groups", broker.groups.list_groups(request.message))


async def delete_groups(broker: Broker, request: Request) -> None:
    """Delete groups without members. What share groups have acknowledged is forgotten first, on all brokers."""
    message = request.message
    assert isinstance(message, DeleteGroupsRequest)
    refused = []
    for group_id in tuple(message.groups_names):
        try:
            group = broker.groups.find_share_group(group_id, must_be_empty=True)
        except RequestError:
            continue  # the coordinator says why, or it is a group of another kind
        codes = await gather_in_turns(broker.share_groups.store.delete, tuple(group.states()), cost_us=50)
        error = next(filter(None, codes), ErrorCode.NONE)
        if error:
            message.groups_names.remove(group_id)
            refused.append(DeletableGroupResult(group_id=group_id, error_code=error))

    def deleted(response: DeleteGroupsResponse) -> None:
        response.results += refused
        request.reply(response)

    broker.groups.delete_groups(message, deleted)


GROUP_OPERATIONS = sum(1 << operation for operation in (3, 6, 8, 10, 11))
"""Read, delete, describe, and describing and altering the configuration."""

HANDLERS = {
    JoinGroupRequest: join_group,
    SyncGroupRequest: sync_group,
    HeartbeatRequest: heartbeat,
    LeaveGroupRequest: leave_group,
    DescribeGroupsRequest: describe_groups,
    ListGroupsRequest: list_groups,
    DeleteGroupsRequest: delete_groups,
}
