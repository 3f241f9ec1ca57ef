"""Kafka's clients log in over TLS at Apache's broker and at Corral's, each with right and with wrong passwords."""

from __future__ import annotations

import asyncio
import ssl
import subprocess
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import aiokafka.conn
import aiokafka.errors
import confluent_kafka
import confluent_kafka.admin
import kafka
import kafka.errors
import pytest

from corral.testing import Server
from tests.support.certificates import PASSWORD, authority, write_trust
from tests.support.interop.go_programs import build_go
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import HERE, KAFKA_JARS, LOOPBACK
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

MODULES: Final = "org.apache.kafka.common.security"
SETTINGS: Final = {
    "listener_security_protocol_map": "PLAINTEXT:SASL_SSL",
    "inter_broker_listener_name": "PLAINTEXT",
    "sasl_enabled_mechanisms": "PLAIN,SCRAM-SHA-256",
    "sasl_mechanism_inter_broker_protocol": "PLAIN",
    "listener_name_plaintext_plain_sasl_jaas_config": f"{MODULES}.plain.PlainLoginModule required"
    ' username="admin" password="adm1n" user_admin="adm1n" user_alice="s3cret";',
    "listener_name_plaintext_scram-sha-256_sasl_jaas_config": f"{MODULES}.scram.ScramLoginModule required;",
}
TRUST: Final = Path(tempfile.mkdtemp()) / "trust.pem"
"""The authority that all clients trust."""
LEAVES_SOCKETS_OPEN: Final = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""With TLS, clients in Python do so after a refusal."""
CASES: Final = {
    ("PLAIN", "alice", "s3cret"): "logged in",
    ("SCRAM-SHA-256", "bob", "b0b, =secret"): "logged in",
    ("PLAIN", "alice", "wrong"): "refused",
    ("PLAIN", "mallory", "s3cret"): "refused",
    ("SCRAM-SHA-256", "bob", "wrong"): "refused",
    ("SCRAM-SHA-256", "alice", "s3cret"): "refused",
    ("SCRAM-SHA-512", "bob", "b0b, =secret"): "unknown mechanism",
}


def patience_s(*case: str) -> int:
    """For clients that show a refusal only by trying until their time is over."""
    return 50 if CASES[case] == "logged in" else 3


def with_librdkafka(address: str, mechanism: str, user: str, password: str) -> str:
    errors: list[confluent_kafka.KafkaError] = []
    client = confluent_kafka.admin.AdminClient(librdkafka_settings(address, mechanism, user, password, errors))
    deadline = time.monotonic() + OUTSIDE_LIMIT_S
    while time.monotonic() < deadline:
        try:
            client.list_topics(timeout=0.5)
            return "logged in"
        except confluent_kafka.KafkaException:
            client.poll(0)
        for error in errors:
            if error.code() == confluent_kafka.KafkaError._AUTHENTICATION:
                return "unknown mechanism" if "Unsupported SASL mechanism" in error.str() else "refused"
    return f"no answer, {errors}"


def librdkafka_settings(
    address: str, mechanism: str, user: str, password: str, errors: list[confluent_kafka.KafkaError]
) -> dict[str, object]:
    return {
        "bootstrap.servers": address,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(TRUST),
        "sasl.mechanism": mechanism,
        "sasl.username": user,
        "sasl.password": password,
        "error_cb": errors.append,
        "log_level": 0,
    }


def with_aiokafka(address: str, mechanism: str, user: str, password: str) -> str:
    async def log_in() -> str:
        # A producer logs these errors, and only says that it cannot connect.
        host, port = address.split(":")
        try:
            connection = await aiokafka.conn.create_conn(
                host,
                int(port),
                security_protocol="SASL_SSL",
                ssl_context=ssl.create_default_context(cafile=TRUST),
                sasl_mechanism=mechanism,
                sasl_plain_username=user,
                sasl_plain_password=password,
            )
        except (aiokafka.errors.AuthenticationFailedError, aiokafka.errors.SaslAuthenticationFailed):
            return "refused"
        except aiokafka.errors.UnsupportedSaslMechanismError:
            return "unknown mechanism"
        connection.close()
        return "logged in"

    return asyncio.run(log_in())


@pytest.fixture(scope="module", params=[pytest.param(APACHE, id="apache"), pytest.param(CORRAL, id="corral")])
def broker(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaBroker]:
    """One user is in the configuration; the other is added by a client, and kept in ZooKeeper."""
    directory = tmp_path_factory.mktemp("kafka")
    store = directory / "server.p12"
    store.write_bytes(authority().issue("CN=server", [LOOPBACK]).pkcs12(PASSWORD))
    write_trust(TRUST)
    tls = {
        "ssl_keystore_location": store,
        "ssl_keystore_password": PASSWORD,
        "ssl_key_password": PASSWORD,
        "ssl_keystore_type": "PKCS12",
        "ssl_truststore_location": TRUST,
        "ssl_truststore_type": "PEM",
    }
    with Server() as zookeeper, KafkaBroker(request.param, zookeeper.address, directory, **SETTINGS, **tls) as one:
        admin = confluent_kafka.admin.AdminClient(librdkafka_settings(one.address, "PLAIN", "admin", "adm1n", []))
        # Apache's broker takes connections before it knows the controller, and librdkafka does not ask again.
        wait_until(
            lambda: admin.list_topics(timeout=OUTSIDE_LIMIT_S).controller_id >= 0,
            "there is a controller",
            OUTSIDE_LIMIT_S,
        )
        info = confluent_kafka.admin.ScramCredentialInfo(confluent_kafka.admin.ScramMechanism.SCRAM_SHA_256, 4096)
        upsertion = confluent_kafka.admin.UserScramCredentialUpsertion("bob", info, b"b0b, =secret")
        admin.alter_user_scram_credentials([upsertion])["bob"].result(OUTSIDE_LIMIT_S)
        yield one


@LEAVES_SOCKETS_OPEN
@pytest.mark.parametrize("log_in", [with_librdkafka, with_aiokafka])
def test_python_and_c(log_in: Callable[[str, str, str, str], str], broker: KafkaBroker) -> None:
    assert {case: log_in(broker.address, *case) for case in CASES} == CASES


def test_java(broker: KafkaBroker) -> None:
    command = compiled("KafkaLogins", KAFKA_JARS, f"-Dtrust={TRUST}")
    arguments = [word for case in CASES for word in case]
    done = subprocess.run(
        [*command, broker.address, *arguments],
        check=True,
        capture_output=True,
        text=True,
        timeout=OUTSIDE_LIMIT_S,
    )
    words = {"SaslAuthenticationException": "refused", "UnsupportedSaslMechanismException": "unknown mechanism"}
    found = [words.get(line, line) for line in done.stdout.splitlines()]
    assert dict(zip(CASES, found, strict=True)) == CASES


def test_franz_go(broker: KafkaBroker, tmp_path: Path) -> None:
    program = tmp_path / "logins"
    build_go(HERE / "go" / "logins", program)
    arguments = [word for case in CASES for word in case]
    done = subprocess.run(
        [program, broker.address, TRUST, *arguments], check=True, capture_output=True, text=True, timeout=240
    )
    assert dict(zip(CASES, done.stdout.splitlines(), strict=True)) == CASES


@LEAVES_SOCKETS_OPEN
def test_kafka_python(broker: KafkaBroker) -> None:
    """It does not say why it cannot get in: it reads no answer that comes together with the end of a connection."""

    def log_in(mechanism: str, user: str, password: str) -> bool:
        try:
            client = kafka.KafkaAdminClient(
                bootstrap_servers=broker.address,
                bootstrap_timeout_ms=1000 * patience_s(mechanism, user, password),
                security_protocol="SASL_SSL",
                ssl_cafile=str(TRUST),
                sasl_mechanism=mechanism,
                sasl_plain_username=user,
                sasl_plain_password=password,
            )
        except kafka.errors.KafkaError:
            return False
        client.list_topics()
        client.close()
        return True

    cases = list(CASES)[:3]
    assert [log_in(*case) for case in cases] == [CASES[case] == "logged in" for case in cases]


def test_kcat(broker: KafkaBroker) -> None:
    """It tries again until its time is over, and does not say why."""

    def log_in(mechanism: str, user: str, password: str) -> bool:
        settings = librdkafka_settings(broker.address, mechanism, user, password, [])
        command = ["kcat", "-L", "-m", str(patience_s(mechanism, user, password))]
        for key, value in settings.items():
            command += [] if key in ("error_cb", "log_level") else ["-X", f"{key}={value}"]
        return not subprocess.run(command, capture_output=True, timeout=OUTSIDE_LIMIT_S, check=False).returncode

    cases = list(CASES)[:3]
    assert [log_in(*case) for case in cases] == [CASES[case] == "logged in" for case in cases]
