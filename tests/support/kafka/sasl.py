"""The client's side of SASL at a broker."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.kafka.protocol.messages.security import (
    SaslAuthenticateRequest,
    SaslHandshakeRequest,
)
from tests.support.kafka.running_broker import KafkaConnection

if TYPE_CHECKING:
    from corral.sasl.exchange import ClientExchange


async def choose(client: KafkaConnection, mechanism: str, version: int = 1) -> Any:
    return await client.ask(SaslHandshakeRequest(mechanism=mechanism), version)


async def prove(client: KafkaConnection, exchange: ClientExchange, version: int = 2) -> Any:
    """Returns the last answer."""
    answer, token = None, exchange.answer(b"")
    while token or not exchange.is_done:
        answer = await client.ask(SaslAuthenticateRequest(auth_bytes=token), version)
        if answer.error_code:
            break
        token = b"" if exchange.is_done else exchange.answer(answer.auth_bytes)
    return answer
