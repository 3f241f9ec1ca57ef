"""A broker with listeners for TLS: clients that are allowed, clients that are refused, and their names."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

import pytest
from click import ClickException
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient

from corral.cli.messaging.cluster import Cluster
from corral.kafka.client.properties import parse_client_properties
from corral.kafka.server.config import ConfigError
from corral.kafka.server.config.principal_rules import map_name, parse_rules
from tests.support.certificates import PASSWORD, authority, stranger, write_pem, write_trust
from tests.support.kafka.running_broker import running_broker
from tests.support.kafka.three_brokers import three_brokers

if TYPE_CHECKING:
    from pathlib import Path

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
LARGE = bytes(range(256)) * 3000
"""Longer than what is sent without a look at the page cache."""


def security(directory: Path, own: Path | None, trust: Path | None = None) -> dict[str, str]:
    """Settings of librdkafka."""
    settings = {"security.protocol": "SSL", "ssl.ca.location": str(trust or directory / "trust.pem"), "log_level": "0"}
    if own is not None:
        settings |= {"ssl.certificate.location": str(own), "ssl.key.location": str(own)}
    return settings


def write_and_read(settings: dict[str, str]) -> None:
    """Send records and read them back through fetched files."""
    producer = Producer({**settings, "message.max.bytes": "2000000"})
    for _ in range(5):
        producer.produce("t", LARGE)
    assert producer.flush(60) == 0
    consumer = Consumer({**settings, "group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe(["t"])
    records = []
    while len(records) < 5:
        records += consumer.consume(5, 1)
    assert [record.value() for record in records] == [LARGE] * 5
    consumer.close()


async def expect_principal(broker, settings: dict[str, str], principal: str) -> None:
    admin = AdminClient(settings)
    async with asyncio.timeout(120):
        await asyncio.to_thread(admin.list_topics, timeout=60)
        # librdkafka closes its bootstrap connection after the first response. A later request opens a lasting one.
        while principal not in {connection.principal for connection in broker.connections}:
            await asyncio.to_thread(admin.list_topics, timeout=60)


def test_listeners_with_tls(tmp_path, caplog):
    caplog.set_level(logging.WARNING)
    server = authority().issue("CN=server", ["127.0.0.1"])
    (tmp_path / "server.p12").write_bytes(server.pkcs12(PASSWORD))
    write_trust(tmp_path / "trust.pem")
    alice = write_pem(tmp_path / "alice.pem", "CN=alice,O=Example")
    forged = write_pem(tmp_path / "forged.pem", "CN=alice,O=Example", stranger())
    settings = {
        "listeners": "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,OPEN://127.0.0.1:0,LOGIN://127.0.0.1:0,OWN://127.0.0.1:0",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,OPEN:SSL,LOGIN:SASL_SSL,OWN:SSL",
        "listener.name.own.ssl.principal.mapping.rules": "RULE:CN=(.*?),.*/own-$1/",
        "ssl.keystore.location": str(tmp_path / "server.p12"),
        "ssl.keystore.password": PASSWORD,
        "ssl.truststore.location": str(tmp_path / "trust.pem"),
        "ssl.client.auth": "required",
        "listener.name.open.ssl.client.auth": "none",
        "listener.name.login.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.login.plain.sasl.jaas.config": f'{PLAIN} required user_bob="bob-secret";',
        "ssl.principal.mapping.rules": "RULE:CN=(.*?),.*/$1/U,DEFAULT",
    }

    async def main() -> None:
        async with running_broker(tmp_path / "data", **settings) as services:
            broker = services.broker
            places = {each.listener: f"127.0.0.1:{each.port}" for each in broker.endpoints}
            known = {"bootstrap.servers": places["SSL"], **security(tmp_path, alice)}
            await asyncio.to_thread(write_and_read, known)
            await expect_principal(broker, known, "User:ALICE")

            await expect_principal(broker, {**known, "bootstrap.servers": places["OWN"]}, "User:own-alice")

            nameless = {**security(tmp_path, None), "bootstrap.servers": places["OPEN"]}
            await expect_principal(broker, nameless, "User:ANONYMOUS")
            login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.username": "bob"}
            login = {**known, **login, "sasl.password": "bob-secret", "bootstrap.servers": places["LOGIN"]}
            await expect_principal(broker, login, "User:bob")
            for allowed in (known, nameless, login):
                await asyncio.to_thread(check_access, allowed)
            for refused, reason in (
                ({**login, "sasl.password": "wrong"}, "Authentication failed: Invalid username or password"),
                ({**login, "sasl.mechanism": "SCRAM-SHA-512"}, "supported mechanisms: PLAIN"),
                (
                    {**nameless, "bootstrap.servers": places["SSL"]},
                    "wants a certificate|refuses the client's certificate",
                ),
                (
                    {**known, **security(tmp_path, forged)},
                    "does not know the authority|refuses the client's certificate",
                ),
                ({**known, "ssl.ca.location": str(alice)}, "is not from an authority in ssl.truststore.location"),
                ({"bootstrap.servers": places["SSL"], "log_level": "0"}, "the port may need TLS"),
                ({**known, "bootstrap.servers": places["PLAINTEXT"]}, "this port does not speak TLS"),
            ):
                with pytest.raises(ClickException, match=reason):
                    await asyncio.to_thread(check_access, refused)
            for reason in ("shows no certificate", "its certificate is refused", "it speaks plain text"):
                assert reason in caplog.text

    asyncio.run(main())


def check_access(settings):
    with Cluster(parse_client_properties({key: str(value) for key, value in settings.items()}, "test")) as cluster:
        cluster.check_access()


def test_names_from_certificates():
    rules = parse_rules(r"RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?)$/$1@$2/L, DEFAULT")
    assert map_name(rules, "CN=kafka,OU=ServiceUsers,O=E") == "kafka"
    assert map_name(rules, "CN=Ann,OU=Ops") == "ann@ops"
    assert map_name(rules, "O=E") == "O=E"
    assert map_name(parse_rules("RULE:CN=x/x/"), "CN=y") is None
    for text, reason in (
        ("RULE:a/b", "is refused at 'RULE:a/b'"),
        ("RULE:(/b/", "is not a regular expression"),
        ("RULE:a/$1/", "names a group"),
    ):
        with pytest.raises(ConfigError, match=reason):
            parse_rules(text)


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_brokers_reach_each_other_through_tls(tmp_path, caplog, protocol):
    server = write_pem(tmp_path / "server.pem", "CN=server")
    settings = {
        "listener.security.protocol.map": f"PLAINTEXT:{protocol}",
        "security.inter.broker.protocol": protocol,
        "ssl.keystore.location": str(server),
        "ssl.truststore.location": str(write_trust(tmp_path / "trust.pem")),
        "ssl.client.auth": "required",
    }
    login = {}
    if protocol == "SASL_SSL":
        settings |= {
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "listener.name.plaintext.plain.sasl.jaas.config": (
                f'{PLAIN} required username="broker" password="b" user_broker="b" user_bob="bob-secret";'
            ),
        }
        login = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "bob",
            "sasl.password": "bob-secret",
        }

    async def main() -> None:
        async with three_brokers(tmp_path, **settings) as brokers:
            known = {"bootstrap.servers": brokers.bootstrap, **security(tmp_path, server), **login, "acks": "all"}
            await asyncio.to_thread(write_and_read, known)
            assert all(len(each.isr) == 3 for each in brokers[brokers.leader("t")].replicas if each.is_leader)

    asyncio.run(main())
    assert "certificate" not in caplog.text
