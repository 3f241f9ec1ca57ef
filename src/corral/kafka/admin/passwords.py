"""Set and verify the SCRAM passwords of many users. Brokers do not return a hash, so only a login can verify one."""

from __future__ import annotations

import asyncio
import functools
import secrets
from typing import TYPE_CHECKING, Final

from corral.kafka.admin.bulk_salting import BulkSalter
from corral.kafka.admin.results import outcome, scatter, to_controller
from corral.kafka.client.errors import ClientError, check
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.security import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
    ScramCredentialUpsertion,
)
from corral.kafka.security.scram import MECHANISMS
from corral.sasl.exchange import AuthenticationError
from corral.sasl.scram import ITERATIONS_MIN, ScramClient

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corral.kafka.admin.results import Results
    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.connection import BrokerConnection, KnownBroker
    from corral.system.net.address import Address

_SALT_BYTES: Final = 32
_LOGINS_AT_ONCE: Final = 32
"""Enough to hide round trips and the 100 ms by which brokers delay a refusal, and less than their backlog of 50."""


async def set_passwords(client: KafkaClient, mechanism: str, passwords: Mapping[str, str]) -> Results[str, None]:
    """Create or replace the credentials of users for one mechanism. The broker gets only salted hashes."""
    number = next(number for number, name in MECHANISMS.items() if name == mechanism)
    salter = BulkSalter(mechanism)

    async def upsertion(user: str) -> ScramCredentialUpsertion:
        salt = secrets.token_bytes(_SALT_BYTES)
        salted = await salter.salt(passwords[user], salt, ITERATIONS_MIN)
        return ScramCredentialUpsertion(
            name=user, mechanism=number, iterations=ITERATIONS_MIN, salt=salt, salted_password=salted
        )

    async def send(connection: BrokerConnection, users: list[str]) -> dict[str, ClientError | None]:
        upsertions = await asyncio.gather(*map(upsertion, users))
        request = AlterUserScramCredentialsRequest(upsertions=upsertions)
        rows = (await connection.request(request, AlterUserScramCredentialsResponse)).results
        return {row.user: outcome(None, row.error_code, row.error_message) for row in rows}

    return await scatter(client, passwords, to_controller(client), send, weigh=lambda _: 1)


async def _choose(connection: BrokerConnection, mechanism: str) -> int:
    return (await connection.request(SaslHandshakeRequest(mechanism=mechanism), SaslHandshakeResponse)).error_code


async def offers_mechanism(anonymous: KafkaClient, address: Address, mechanism: str) -> bool:
    """Whether a listener takes logins with a mechanism. ``anonymous`` is a client without SASL. Raises ClientError."""
    connection = await anonymous.open(address)
    try:
        return await _choose(connection, mechanism) == ErrorCode.NONE
    finally:
        connection.close()


async def verify_passwords(
    anonymous: KafkaClient,
    address: Address,
    mechanism: str,
    passwords: Mapping[str, str],
    advance: Callable[[int], None] = lambda _: None,
) -> dict[str, bool]:
    """Whether each user can log in at a listener. ``anonymous`` is a client without SASL. Raises ClientError."""
    waiting, accepted = iter(passwords), {}
    known: KnownBroker | None = None
    salter = BulkSalter(mechanism)

    async def log_in(user: str) -> bool:
        nonlocal known
        exchange = ScramClient(mechanism, user, passwords[user], secrets.token_hex(20))
        connection = None
        try:
            connection = await anonymous.open(address, known=known)
            known = connection.known_broker()
            check(await _choose(connection, mechanism))
            if (first := await _step(connection, exchange.answer(b""))) is None:
                return False
            challenge = exchange.read_challenge(first)
            salted = await salter.salt(passwords[user], challenge.salt, challenge.iterations)
            if (last := await _step(connection, exchange.prove(challenge, salted))) is not None:
                exchange.answer(last)
            return exchange.is_done
        except ClientError:
            # The broker may come back with another IP address, or another version of Kafka.
            known = None
            raise
        except AuthenticationError as error:
            raise ClientError(f"cannot verify the password of {user} at {address}: {error}") from None
        finally:
            if connection is not None:
                connection.discard()

    async def work() -> None:
        for user in waiting:
            accepted[user] = await anonymous.retry(functools.partial(log_in, user))
            advance(1)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(_LOGINS_AT_ONCE):
                group.create_task(work())
    except* ClientError as errors:
        raise errors.exceptions[0] from None
    return accepted


async def _step(connection: BrokerConnection, token: bytes) -> bytes | None:
    """The broker's next message; None if it refuses the login."""
    response = await connection.request(SaslAuthenticateRequest(auth_bytes=token), SaslAuthenticateResponse)
    if response.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED:
        return None
    check(response.error_code, response.error_message)
    return response.auth_bytes
