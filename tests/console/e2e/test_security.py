"""The console as a client of brokers that want TLS and a login."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from corral.console.clusters import Cluster, Place
from corral.console.errors import UnavailableError
from corral.console.messaging.brokers import Address, Brokers
from corral.console.messaging.client_security import read_client_security
from corral.console.messaging.topics import list_topics
from corral.system.settings.errors import ConfigError
from tests.support.certificates import write_pem, write_trust
from tests.support.kafka.running_broker import running_broker

if TYPE_CHECKING:
    from pathlib import Path

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PROPERTIES = """
security.protocol=SASL_SSL
sasl.mechanism=PLAIN
sasl.jaas.config={module} username="alice" password="{password}";
ssl.truststore.location={trust}
"""


def test_tls_and_login(tmp_path: Path) -> None:
    trust = write_trust(tmp_path / "trust.pem")
    path = tmp_path / "client.properties"

    async def test() -> None:
        async with running_broker(
            tmp_path / "broker",
            listener_security_protocol_map="PLAINTEXT:SASL_SSL",
            sasl_enabled_mechanisms="PLAIN",
            sasl_mechanism_inter_broker_protocol="PLAIN",
            listener_name_plaintext_plain_sasl_jaas_config=(
                f'{MODULE} username="admin" password="adm1n" user_admin="adm1n" user_alice="s3cret";'
            ),
            ssl_keystore_location=write_pem(tmp_path / "broker.pem", "CN=broker"),
            ssl_truststore_location=trust,
            connection_failed_authentication_delay_ms=1,
        ) as services:
            assert services.broker is not None
            address = Address("127.0.0.1", services.broker.port)

            async def find() -> list[Address]:
                return [address]

            async def look(password: str) -> None:
                path.write_text(PROPERTIES.format(module=MODULE, password=password, trust=trust))
                brokers = Brokers("shop", find, read_client_security(path))
                try:
                    assert (await list_topics(brokers))["brokers"] == [0]
                finally:
                    await brokers.close()

            await look("s3cret")
            place = Place("shop", unknown=(f"{address.host}:{address.port}",), security=read_client_security(path))
            assert await Cluster(place).has_brokers()
            with pytest.raises(UnavailableError, match=r"cannot log in .* as 'alice'"):
                await look("wrong")

    asyncio.run(test())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("security.protocol=TLS", "security.protocol has to be one of"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=GSSAPI", "can log in with PLAIN"),
        ('security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=A required username="a";', "no password"),
    ],
)
def test_properties_that_are_wrong(tmp_path: Path, text: str, message: str) -> None:
    path = tmp_path / "client.properties"
    path.write_text(text)
    with pytest.raises(ConfigError, match=message):
        read_client_security(path)
