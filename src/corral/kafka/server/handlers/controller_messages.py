"""What a controller on another broker tells this one."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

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
    from corral.kafka.controller.controller import Controller
    from corral.kafka.protocol.schema import Message
    from corral.kafka.server.controller_messages import ControllerMessages
    from corral.kafka.server.requests.request import Request

_RESPONSES: Final = {
    LeaderAndIsrRequest: LeaderAndIsrResponse,
    UpdateMetadataRequest: UpdateMetadataResponse,
    StopReplicaRequest: StopReplicaResponse,
}


_GROUPED_SINCE: Final = 5
"""Since this version of LeaderAndIsr, the errors are grouped by topic."""


@dataclass(frozen=True, slots=True)
class ControllerMessageHandlers:
    """LeaderAndIsr, UpdateMetadata and StopReplica, fenced by the broker epoch (KIP-380)."""

    controller: Controller
    controller_messages: ControllerMessages

    def handle(
        self, request: Request, message: LeaderAndIsrRequest | UpdateMetadataRequest | StopReplicaRequest
    ) -> None:
        """Do what the controller says, unless the message was meant for this broker before its last start."""
        controller = self.controller
        if controller.broker_epoch < 0 <= message.broker_epoch:
            # Only the registration tells which of the two it is.
            controller.when_registered(lambda: self.handle(request, message))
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

        self.controller_messages.apply(message, done)
