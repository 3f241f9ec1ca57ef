"""Requests with which clients log in."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.security import (
    SaslAuthenticateRequest,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from corral.kafka.server.network.authentication import already_logged_in
from corral.kafka.server.network.connection import Connection

if TYPE_CHECKING:
    from corral.kafka.server.broker import Broker
    from corral.kafka.server.requests.request import Request


def handshake(_: Broker, request: Request) -> None:
    """Choose a mechanism. Only listeners with SASL have any."""
    connection = request.connection
    if isinstance(connection, Connection) and connection.login is not None:
        connection.login.choose(request)
    else:
        request.reply(SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE))


def authenticate(_: Broker, request: Request) -> None:
    """Take a token of the chosen mechanism."""
    connection = request.connection
    if isinstance(connection, Connection) and connection.login is not None:
        connection.login.prove(request)
    else:
        request.reply(already_logged_in())


HANDLERS: Final = {SaslHandshakeRequest: handshake, SaslAuthenticateRequest: authenticate}
