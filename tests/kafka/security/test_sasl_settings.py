"""How a broker's configuration says who can log in."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from corral.kafka.server.config import BrokerConfig, ConfigError, read
from corral.kafka.server.config.kerberos import local_name, parse_rules

if TYPE_CHECKING:
    from pathlib import Path

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
USERS = f'{MODULE} username="broker" password="s3cret" user_alice="s3cret";'
LISTENERS = """
zookeeper.connect=localhost:2181
listeners=PLAINTEXT://:9092,CLIENTS://:9093
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:SASL_PLAINTEXT
"""


def configured(directory: Path, text: str, environment: dict[str, str] | None = None) -> BrokerConfig:
    path = directory / "server.properties"
    path.write_text(LISTENERS + text)
    reading = read(path, environment=environment)
    assert reading.warnings == ()
    return reading.config


def test_settings_of_one_listener(tmp_path: Path) -> None:
    config = configured(
        tmp_path,
        "connections.max.reauth.ms=5\n"
        "listener.name.clients.sasl.enabled.mechanisms=PLAIN, SCRAM-SHA-512\n"
        "listener.name.clients.scram-sha-512.connections.max.reauth.ms=7\n"
        f"listener.name.clients.plain.sasl.jaas.config={USERS}\n",
    )
    assert config.mechanisms("PLAINTEXT") == {}
    assert config.own_mechanism() is None
    plain, scram = config.mechanisms("CLIENTS").values()
    assert plain.module is not None
    assert plain.module.users == {"alice": "s3cret"}
    assert (plain.session_max_ms, scram.session_max_ms, scram.module) == (5, 7, None)
    assert "s3cret" not in repr(config)


def test_a_file_with_users(tmp_path: Path) -> None:
    jaas = tmp_path / "jaas.conf"
    jaas.write_text(f"KafkaServer {{ {USERS} }};")
    flags = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={jaas}"}
    text = "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n"
    config = configured(tmp_path, f"{text}inter.broker.listener.name=CLIENTS", flags)
    own = config.own_mechanism()
    assert own is not None
    assert (own.mechanism, own.options["username"], own.options["password"]) == ("PLAIN", "broker", "s3cret")
    jaas.write_text(f"clients.KafkaServer {{ {MODULE} user_bob=b; }};\nKafkaServer {{ {USERS} }};")
    module = configured(tmp_path, text, flags).mechanisms("CLIENTS")["PLAIN"].module
    assert module is not None
    assert module.users == {"bob": "b"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "",
            "the keys for GSSAPI at the listener CLIENTS are missing; set listener.name.clients.gssapi.",
        ),
        ("sasl.enabled.mechanisms=DIGEST-MD5", "CLIENTS has sasl.enabled.mechanisms=DIGEST-MD5, but Corral supports"),
        (
            "sasl.enabled.mechanisms=PLAIN",
            (
                "line 5, sasl.enabled.mechanisms: the users of PLAIN at the listener CLIENTS are missing; "
                "set listener.name.clients.plain.sasl.jaas.config"
            ),
        ),
        (
            "sasl.enabled.mechanisms=PLAIN\nlistener.name.clients.plain.sasl.jaas.config=a.B required user_a=s3cret",
            "line 6, .*: listener.name.clients.plain.sasl.jaas.config cannot be read: line 1: ; after the last option",
        ),
        (
            "sasl.enabled.mechanisms=SCRAM-SHA-256\ninter.broker.listener.name=CLIENTS",
            "sasl.mechanism.inter.broker.protocol=GSSAPI is none of the mechanisms of the listener CLIENTS",
        ),
        (
            (
                "sasl.enabled.mechanisms=SCRAM-SHA-256\ninter.broker.listener.name=CLIENTS\n"
                "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256"
            ),
            "listener.name.clients.scram-sha-256.sasl.jaas.config needs username and password",
        ),
        (
            "sasl.enabled.mechanisms=SCRAM-SHA-256\nlistener.name.clients.connections.max.reauth.ms=soon",
            "connections.max.reauth.ms=soon is refused; accepted is a whole number, 0 or more",
        ),
    ],
)
def test_mistakes_are_named_without_passwords(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message) as caught:
        configured(tmp_path, text)
    assert "s3cret" not in str(caught.value)


def test_names_of_principals() -> None:
    rules = parse_rules(
        ["RULE:[2:$1@$0](admin@.*)s/@.*//", "RULE:[1:$1](.*-x)s/-/_/g/U", "DEFAULT", "RULE:[1:$1](.*[/@].*)"]
    )
    names = {
        "admin/host@ANY": "admin",
        "a-b-x@ANY": "A_B_X",
        "alice@HERE": "alice",
        "kafka/host@HERE": "kafka",
        "alice@ELSEWHERE": None,
        "kafka/host@ELSEWHERE": None,
    }
    assert {principal: local_name(rules, principal, "HERE") for principal in names} == names
    for text in ("RULE:a", "RULE:[1:$1]((]"):
        with pytest.raises(ConfigError, match=r"principal\.to\.local\.rules has"):
            parse_rules([text])
