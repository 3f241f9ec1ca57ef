"""Delegation tokens of Apache's broker and of Corral's: each takes those that the other has made."""

from __future__ import annotations

import asyncio
import base64
import signal
import subprocess
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any, Final

import pytest

from corral.kafka.protocol.messages.cluster import MetadataRequest
from corral.kafka.protocol.messages.security import (
    CreateDelegationTokenRequest,
    DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
    SaslAuthenticateRequest,
    SaslHandshakeRequest,
    TokenPrincipal,
)
from corral.sasl.plain import PlainClient
from corral.sasl.scram import ScramClient
from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS
from tests.support.kafka.running_broker import KafkaConnection
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from pathlib import Path

    from corral.kafka.protocol.schema import Message

MODULES: Final = "org.apache.kafka.common.security"
SETTINGS: Final = {
    "listener_security_protocol_map": "PLAINTEXT:SASL_PLAINTEXT,INSIDE:PLAINTEXT",
    "inter_broker_listener_name": "INSIDE",
    "sasl_enabled_mechanisms": "PLAIN,SCRAM-SHA-256",
    "listener_name_plaintext_plain_sasl_jaas_config": f"{MODULES}.plain.PlainLoginModule required"
    ' user_alice="a" user_bob="b" user_carol="c";',
    "listener_name_plaintext_scram-sha-256_sasl_jaas_config": f"{MODULES}.scram.ScramLoginModule required;",
    "delegation_token_secret_key": "the same on all brokers",
    "authorizer_class_name": "kafka.security.authorizer.AclAuthorizer",
    "super_users": "User:bob;User:ANONYMOUS",
}


async def log_in(
    stack: AsyncExitStack, broker: KafkaBroker, user: str, password: str, *, by_token: bool = False
) -> KafkaConnection:
    """The connection is closed with ``stack``."""
    streams = await asyncio.open_connection(broker.host, broker.port)
    client = await stack.enter_async_context(KafkaConnection(*streams))
    scram = ScramClient("SCRAM-SHA-256", user, password, "nonce", is_token=True)
    exchange: Any = scram if by_token else PlainClient(user, password)
    await client.ask(SaslHandshakeRequest(mechanism="SCRAM-SHA-256" if by_token else "PLAIN"), 1)
    token = exchange.answer(b"")
    while not exchange.is_done:
        answer = await client.ask(SaslAuthenticateRequest(auth_bytes=token), 2)
        if answer.error_code:
            raise PermissionError(answer.error_message)
        token = exchange.answer(answer.auth_bytes)
    assert (answer.session_lifetime_ms > 0) == by_token
    return client


async def use(
    stack: AsyncExitStack, broker: KafkaBroker, before: tuple[str, bytes] | None
) -> tuple[dict[str, object], tuple[str, bytes]]:
    """Everything that can be asked. ``before`` is a token that another broker has made."""
    found: dict[str, object] = {}
    alice, bob, carol = [await log_in(stack, broker, name, name[0]) for name in ("alice", "bob", "carol")]

    async def ask(client: KafkaConnection, name: str, message: Message) -> Any:
        answer = await client.ask(message, max(type(message).VERSIONS))
        found[name] = answer.error_code
        return answer

    if before is not None:
        await log_in(stack, broker, before[0], base64.b64encode(before[1]).decode(), by_token=True)
        await ask(alice, "end the other one", ExpireDelegationTokenRequest(hmac=before[1], expiry_time_period_ms=-1))
    renewers = [TokenPrincipal(principal_type="User", principal_name="carol")]
    made = await ask(alice, "create", CreateDelegationTokenRequest(renewers=renewers, max_lifetime_ms=3_600_000))
    found["lifetime"] = (
        made.max_timestamp_ms - made.issue_timestamp_ms,
        made.expiry_timestamp_ms - made.issue_timestamp_ms,
    )
    found["names"] = made.principal_name, made.token_requester_principal_name
    other = CreateDelegationTokenRequest(
        owner_principal_type="User", owner_principal_name="zoë", renewers=[], max_lifetime_ms=-1
    )
    await ask(alice, "for another one", other)
    zoe = await ask(bob, "for another one, by a super user", other)
    found["other names"] = zoe.principal_name, zoe.token_requester_principal_name
    group = [TokenPrincipal(principal_type="Group", principal_name="g")]
    await ask(alice, "group", CreateDelegationTokenRequest(renewers=group, max_lifetime_ms=-1))

    async def names(client: KafkaConnection, name: str) -> None:
        answer = await ask(client, f"describe, {name}", DescribeDelegationTokenRequest(owners=None))
        found[f"tokens, {name}"] = sorted(
            (each.principal_name, [renewer.principal_name for renewer in each.renewers]) for each in answer.tokens
        )
        assert all(len(each.hmac) == 64 for each in answer.tokens)

    for client, name in ((alice, "alice"), (bob, "bob"), (carol, "carol")):
        await names(client, name)

    password = base64.b64encode(made.hmac).decode()
    by_token = await log_in(stack, broker, made.token_id, password, by_token=True)
    assert (await by_token.ask(MetadataRequest(), 1)).brokers
    await ask(by_token, "create by token", CreateDelegationTokenRequest(renewers=[], max_lifetime_ms=-1))
    await ask(by_token, "describe by token", DescribeDelegationTokenRequest(owners=None))
    for user, text in ((made.token_id, "wrong"), ("wrong", password)):
        try:
            await log_in(stack, broker, user, text, by_token=True)
        except PermissionError as error:
            found[f"login, {text == 'wrong'}"] = str(error)

    await ask(bob, "renew, not mine", RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=-1))
    await ask(bob, "renew, unknown", RenewDelegationTokenRequest(hmac=b"x", renew_period_ms=-1))
    renewed = await ask(carol, "renew", RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=900))
    found["renewed"] = renewed.expiry_timestamp_ms < made.expiry_timestamp_ms
    await asyncio.sleep(1)
    await ask(alice, "renew, expired", RenewDelegationTokenRequest(hmac=made.hmac, renew_period_ms=-1))
    await ask(alice, "expire, expired", ExpireDelegationTokenRequest(hmac=made.hmac, expiry_time_period_ms=5))
    await ask(alice, "expire", ExpireDelegationTokenRequest(hmac=made.hmac, expiry_time_period_ms=-1))
    await ask(alice, "expire again", ExpireDelegationTokenRequest(hmac=made.hmac, expiry_time_period_ms=-1))
    await ask(bob, "nobody's", DescribeDelegationTokenRequest(owners=[]))
    # Left for the next broker.
    last = await ask(alice, "create again", CreateDelegationTokenRequest(renewers=[], max_lifetime_ms=-1))
    return found, (last.token_id, last.hmac)


def run(test: Callable[..., Coroutine[Any, Any, Any]], *arguments: object, **named: object) -> Any:
    async def main() -> Any:
        async with AsyncExitStack() as stack:
            return await test(stack, *arguments, **named)

    return asyncio.run(main())


@pytest.mark.soak  # CI takes over a token of Apache's in test_takeover.py, and has ours in test_admin_commands.py.
def test_tokens(tmp_path: Path) -> None:
    with Server() as zookeeper:
        broker = KafkaBroker(APACHE, zookeeper.address, tmp_path, **SETTINGS)
        broker.add_listener("INSIDE")
        with broker:
            expected, token = run(use, broker, None)
            broker.end(signal.SIGTERM)
            broker.command = CORRAL
            broker.start()
            found, token = run(use, broker, token)
            java = compiled("KafkaLogins", KAFKA_JARS)
            arguments = ["TOKEN", token[0], base64.b64encode(token[1]).decode()]
            done = subprocess.run(
                [*java, broker.address, *arguments], check=True, capture_output=True, timeout=OUTSIDE_LIMIT_S
            )
            assert done.stdout == b"logged in\n"
            broker.end(signal.SIGTERM)
            broker.command = APACHE
            broker.start()

            def is_known() -> bool:
                run(log_in, broker, token[0], arguments[2], by_token=True)
                return True

            wait_until(is_known, "Apache's broker knows the token", OUTSIDE_LIMIT_S)
    assert found.pop("end the other one") == 0
    # The one that Apache's broker has made for this user is still there.
    assert found["tokens, bob"].pop() == ("zoë", [])
    assert found == expected
