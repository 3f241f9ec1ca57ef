"""The SCRAM credentials of users (KIP-554)."""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.results import Results, outcome
from corral.kafka.client.errors import check
from corral.kafka.protocol.messages.security import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from corral.kafka.security.scram import MECHANISMS
from corral.sasl.scram import salt_password

if TYPE_CHECKING:
    from corral.kafka.client.client import KafkaClient

_NUMBERS: Final = {name: number for number, name in MECHANISMS.items()}
_SALT_BYTES: Final = 32


async def describe_users(client: KafkaClient) -> Results[str, dict[str, int]]:
    """The iterations of each user's credentials, by mechanism."""
    # Null means all users, too. But Apache Kafka 3 cannot build its refusal of that, and does not respond.
    request = DescribeUserScramCredentialsRequest(users=[])
    response = await client.request_controller(request, DescribeUserScramCredentialsResponse)
    outcomes = {}
    for row in response.results:
        iterations = {MECHANISMS.get(info.mechanism, "unknown"): info.iterations for info in row.credential_infos}
        outcomes[row.user] = outcome(iterations, row.error_code, row.error_message)
    return Results(outcomes)


async def set_password(client: KafkaClient, user: str, mechanism: str, password: str, iterations: int) -> None:
    """Create or replace one credential. The broker gets only a salted hash."""
    salt = secrets.token_bytes(_SALT_BYTES)
    upsertion = ScramCredentialUpsertion(
        name=user,
        mechanism=_NUMBERS[mechanism],
        iterations=iterations,
        salt=salt,
        salted_password=salt_password(mechanism, password, salt, iterations),
    )
    await _alter(client, AlterUserScramCredentialsRequest(upsertions=[upsertion]))


async def delete_password(client: KafkaClient, user: str, mechanism: str) -> None:
    """Delete one credential. Apache's brokers refuse two changes of one user in a request."""
    deletion = ScramCredentialDeletion(name=user, mechanism=_NUMBERS.get(mechanism, 0))
    await _alter(client, AlterUserScramCredentialsRequest(deletions=[deletion]))


async def _alter(client: KafkaClient, request: AlterUserScramCredentialsRequest) -> None:
    async def attempt() -> None:
        connection = await client.broker(await client.controller_id())
        (result,) = (await connection.request(request, AlterUserScramCredentialsResponse)).results
        check(result.error_code, result.error_message)

    await client.retry(attempt)
