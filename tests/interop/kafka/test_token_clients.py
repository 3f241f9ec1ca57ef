"""Kafka's clients log in by OAUTHBEARER at Apache's broker and at Corral's, with tokens of a server on loopback."""

from __future__ import annotations

import asyncio
import subprocess
import time
from typing import TYPE_CHECKING, Final

import confluent_kafka
import confluent_kafka.admin
import pytest

from corral.kafka.protocol.messages.security import SaslAuthenticateRequest, SaslHandshakeRequest
from corral.testing import Server
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import KAFKA_JARS
from tests.support.kafka.running_broker import KafkaConnection
from tests.support.kafka.token_server import AUDIENCE, ISSUER, TokenServer, token, unsecured_token
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterator

CLASSES: Final = "org.apache.kafka.common.security.oauthbearer"
SETTINGS: Final = {
    "listener_security_protocol_map": "PLAINTEXT:SASL_PLAINTEXT,INSIDE:PLAINTEXT",
    "inter_broker_listener_name": "INSIDE",
    "sasl_enabled_mechanisms": "OAUTHBEARER",
    "listener_name_plaintext_oauthbearer_sasl_jaas_config": f"{CLASSES}.OAuthBearerLoginModule required;",
}
TOKENS: Final = {
    "alice": token("alice"),
    "ec": token("bob", "ec"),
    "signature": token(signer="two"),
    "audience": token(aud="other"),
    "issuer": token(iss="https://elsewhere.example"),
    "none": unsecured_token(),
}
EXPECTED: Final = {name: "logged in" if name in ("alice", "ec") else "refused" for name in TOKENS}


def with_librdkafka(address: str, text: str) -> str:
    errors: list[confluent_kafka.KafkaError] = []
    settings = {
        "bootstrap.servers": address,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "oauth_cb": lambda _: (text, time.time() + 600),
        "error_cb": errors.append,
        "log_level": 0,
    }
    client = confluent_kafka.admin.AdminClient(settings)
    deadline = time.monotonic() + OUTSIDE_LIMIT_S
    while time.monotonic() < deadline:
        client.poll(0.1)
        try:
            client.list_topics(timeout=0.5)
            return "logged in"
        except confluent_kafka.KafkaException:
            client.poll(0)
        if any(error.code() == confluent_kafka.KafkaError._AUTHENTICATION for error in errors):
            return "refused"
    return f"no answer, {errors}"


async def raw_answers(address: str, text: str) -> tuple[int, str | None, bool]:
    """Error, message, and whether the login ends after some time."""
    host, port = address.split(":")
    async with KafkaConnection(*await asyncio.open_connection(host, int(port))) as client:
        await client.ask(SaslHandshakeRequest(mechanism="OAUTHBEARER"), 1)
        first = SaslAuthenticateRequest(auth_bytes=f"n,,\x01auth=Bearer {text}\x01\x01".encode())
        answer = await client.ask(first, 2)
        if answer.auth_bytes:
            answer = await client.ask(SaslAuthenticateRequest(auth_bytes=b"\x01"), 2)
        return answer.error_code, answer.error_message, answer.session_lifetime_ms > 1


@pytest.fixture(scope="module")
def tokens() -> Iterator[TokenServer]:
    with TokenServer() as server:
        server.tokens = TOKENS
        yield server


@pytest.fixture(scope="module", params=[pytest.param(APACHE, id="apache"), pytest.param(CORRAL, id="corral")])
def broker(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, tokens: TokenServer
) -> Iterator[KafkaBroker]:
    directory = tmp_path_factory.mktemp("kafka")
    settings = SETTINGS | {
        "listener_name_plaintext_oauthbearer_sasl_server_callback_handler_class": (
            f"{CLASSES}.OAuthBearerValidatorCallbackHandler"
        ),
        "sasl_oauthbearer_jwks_endpoint_url": f"{tokens.url}/keys",
        "sasl_oauthbearer_expected_audience": AUDIENCE,
        "sasl_oauthbearer_expected_issuer": ISSUER,
        "sasl_oauthbearer_clock_skew_seconds": 300,
    }
    with Server() as zookeeper:
        one = KafkaBroker(request.param, zookeeper.address, directory, **settings)
        one.add_listener("INSIDE")
        with one:
            yield one


def test_librdkafka(broker: KafkaBroker) -> None:
    assert {name: with_librdkafka(broker.address, text) for name, text in TOKENS.items()} == EXPECTED


def test_java(broker: KafkaBroker, tokens: TokenServer) -> None:
    command = compiled("KafkaLogins", KAFKA_JARS)
    names = [name for name in TOKENS if name != "none"]  # its client refuses such a token itself
    arguments = [word for name in names for word in ("OAUTHBEARER", name, f"{tokens.url}/token")]
    done = subprocess.run(
        [*command, broker.address, *arguments], check=True, capture_output=True, text=True, timeout=240
    )
    found = [line.replace("SaslAuthenticationException", "refused") for line in done.stdout.splitlines()]
    assert dict(zip(names, found, strict=True)) == {name: EXPECTED[name] for name in names}


def test_answers(broker: KafkaBroker) -> None:
    now = int(time.time())
    every = {
        **TOKENS,
        "expired": token(exp=now - 360, iat=now - 400),
        "nearly expired": token(exp=now - 5, iat=now - 60),
        "earlier than issued": token(exp=now + 5, iat=now + 10),
        "no audience": token(aud=None),
        "no subject": token(sub=None),
        "no time": token(iat=None),
        "not yet": token(nbf=now + 600),
    }
    refused = (58, '{"status":"invalid_token"}', False)
    # The clocks may differ by five minutes, but a login does not last longer than its token.
    admitted = {"alice": (0, "", True), "ec": (0, "", True), "nearly expired": (0, "", False)}
    found = {name: asyncio.run(raw_answers(broker.address, text)) for name, text in every.items()}
    assert found == {**dict.fromkeys(every, refused), **admitted}
