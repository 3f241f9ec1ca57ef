"""Requests with which clients authenticate."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.security import SaslHandshakeResponse
from corral.kafka.protocol.schema import Message
from corral.kafka.server.network.authentication import already_authenticated
from corral.kafka.server.network.connection import Connection

if TYPE_CHECKING:
    from corral.kafka.server.requests.request import Request


class SaslHandlers:
    """SaslHandshake (KIP-43) and SaslAuthenticate (KIP-152)."""

    def handshake(self, request: Request, _: Message) -> None:
        """Choose a mechanism. Only listeners with SASL have any."""
        connection = request.connection
        if isinstance(connection, Connection) and connection.login is not None:
            connection.login.choose(request)
        else:
            request.reply(SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE))

    def authenticate(self, request: Request, _: Message) -> None:
        """Take a token of the chosen mechanism."""
        connection = request.connection
        if isinstance(connection, Connection) and connection.login is not None:
            connection.login.prove(request)
        else:
            request.reply(already_authenticated())
