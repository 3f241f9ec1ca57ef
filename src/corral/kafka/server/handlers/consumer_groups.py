"""Requests of consumer groups whose coordinator assigns the partitions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest
from corral.kafka.server.handlers.groups import GROUP_OPERATIONS, caller

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker
    from corral.kafka.server.requests.request import Request


def heartbeat(broker: Broker, request: Request) -> None:
    """Join, stay in, or leave a consumer group."""
    assert isinstance(request.message, ConsumerGroupHeartbeatRequest)
    member = caller(request)
    if broker.authorizer is not None:
        member = member._replace(may_describe=broker.authorizer.topic_filter(request))
    broker.groups.consumer_group_heartbeat(request.message, member, request.reply, broker.clock.monotonic_ms())


def describe(broker: Broker, request: Request) -> None:
    """State, epochs and members of consumer groups."""
    assert isinstance(request.message, ConsumerGroupDescribeRequest)
    response = broker.groups.describe_consumer_groups(request.message)
    if request.message.include_authorized_operations:
        for group in response.groups:
            if not group.error_code:
                group.authorized_operations = GROUP_OPERATIONS
    request.reply(response)


HANDLERS = {ConsumerGroupHeartbeatRequest: heartbeat, ConsumerGroupDescribeRequest: describe}
