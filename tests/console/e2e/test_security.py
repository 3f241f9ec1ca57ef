"""The console as a client of brokers that want TLS and a login."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from corral.console.clusters import Cluster, Place
from corral.console.messaging.brokers import Brokers
from corral.console.messaging.topics import list_topics
from corral.kafka.client.errors import RefusedError
from corral.kafka.client.properties import read_client_properties
from corral.system.net.address import Address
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
                async with Brokers(read_client_properties(path), find) as brokers:
                    assert (await list_topics(brokers))["brokers"] == [0]

            await look("s3cret")
            place = Place("shop", unknown=(f"{address.host}:{address.port}",), security=read_client_properties(path))
            assert await Cluster(place).has_brokers()
            with pytest.raises(RefusedError, match=r"cannot log in .* as 'alice'"):
                await look("wrong")

    asyncio.run(test())
