"""Delegation tokens (KIP-48). The client must have logged in, and not with a token."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.protocol.messages.security import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
    ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
    TokenPrincipal,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.client.client import KafkaClient


class Token(NamedTuple):
    """A token. Principals are written as ``User:name``."""

    token_id: str
    hmac: bytes
    owner: str
    renewers: Sequence[str]
    expiry_ms: int
    max_expiry_ms: int


async def create_token(client: KafkaClient, owner: str | None, renewers: Sequence[str], lifetime_ms: int = -1) -> Token:
    """A token for the client's own principal, or another ``owner`` (KIP-373). -1 is the broker's longest lifetime."""
    request = CreateDelegationTokenRequest(
        renewers=[
            TokenPrincipal(principal_type=kind, principal_name=name)
            for kind, _, name in (renewer.partition(":") for renewer in renewers)
        ],
        max_lifetime_ms=lifetime_ms,
    )
    if owner is not None:
        request.owner_principal_type, _, request.owner_principal_name = owner.partition(":")
    token = await client.request_controller(request, CreateDelegationTokenResponse)
    owner = f"{token.principal_type}:{token.principal_name}"
    return Token(token.token_id, bytes(token.hmac), owner, renewers, token.expiry_timestamp_ms, token.max_timestamp_ms)


async def describe_tokens(client: KafkaClient) -> list[Token]:
    """All tokens that the client may see."""
    request = DescribeDelegationTokenRequest(owners=None)
    return [
        Token(
            token.token_id,
            bytes(token.hmac),
            f"{token.principal_type}:{token.principal_name}",
            [f"{renewer.principal_type}:{renewer.principal_name}" for renewer in token.renewers],
            token.expiry_timestamp,
            token.max_timestamp,
        )
        for token in (await client.request_controller(request, DescribeDelegationTokenResponse)).tokens
    ]


async def renew_token(client: KafkaClient, hmac: bytes, period_ms: int = -1) -> int:
    """Returns the new expiry time. -1 is the broker's period."""
    request = RenewDelegationTokenRequest(hmac=hmac, renew_period_ms=period_ms)
    return (await client.request_controller(request, RenewDelegationTokenResponse)).expiry_timestamp_ms


async def expire_token(client: KafkaClient, hmac: bytes) -> None:
    """End a token now."""
    request = ExpireDelegationTokenRequest(hmac=hmac, expiry_time_period_ms=-1)
    await client.request_controller(request, ExpireDelegationTokenResponse)
