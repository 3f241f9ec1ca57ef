"""What a controller on another broker tells this one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.brokers import (
    LeaderAndIsrRequest,
    LeaderAndIsrResponse,
    StopReplicaRequest,
    StopReplicaResponse,
    UpdateMetadataRequest,
    UpdateMetadataResponse,
)

if TYPE_CHECKING:
    from corral.kafka.protocol.schema import Message
    from corral.kafka.server.broker import Broker
    from corral.kafka.server.requests.request import Request

_RESPONSES: Final = {
    LeaderAndIsrRequest: LeaderAndIsrResponse,
    UpdateMetadataRequest: UpdateMetadataResponse,
    StopReplicaRequest: StopReplicaResponse,
}


_GROUPED_SINCE: Final = 5
"""Since this version of LeaderAndIsr, the errors are grouped by topic."""


def obey(broker: Broker, request: Request) -> None:
    """Do what the controller says, unless the message was meant for this broker before its last start."""
    message = cast("LeaderAndIsrRequest | UpdateMetadataRequest | StopReplicaRequest", request.message)
    controller = broker.member.controller
    if controller.broker_epoch < 0 <= message.broker_epoch:
        # Only the registration tells which of the two it is.
        controller.when_registered(lambda: obey(broker, request))
        return
    if -1 < message.broker_epoch < controller.broker_epoch:
        request.reply(_RESPONSES[type(message)](error_code=ErrorCode.STALE_BROKER_EPOCH))
        return

    def done(response: Message | None) -> None:
        assert response is not None
        if isinstance(response, LeaderAndIsrResponse):
            if request.version >= _GROUPED_SINCE:
                response.partition_errors = []
            else:
                response.topics = []
        request.reply(response)

    broker.send_to_broker(broker.node_id, message, done)


HANDLERS: Final = dict.fromkeys(_RESPONSES, obey)
