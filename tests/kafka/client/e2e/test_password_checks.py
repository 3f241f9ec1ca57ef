"""The logins with which ``corral apply`` compares passwords."""

import asyncio
import gc
import weakref
from functools import partial

import pytest

from corral.kafka.admin import passwords
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.properties import read_client_properties
from corral.system.net.address import Address
from tests.support.certificates import write_pem, write_trust
from tests.support.kafka.running_broker import running_broker
from tests.support.waiting import LIMIT_S, until

MECHANISM = "SCRAM-SHA-512"
LOGIN_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required;"


@pytest.mark.slow
async def test_logins_over_tls_need_no_garbage_collection(tmp_path, monkeypatch):
    connections = weakref.WeakSet()

    class Watched(KafkaClient):
        async def open(self, address, **options):
            connections.add(connection := await super().open(address, **options))
            return connection

    monkeypatch.setattr(passwords, "_LOGINS_AT_ONCE", 1)
    async with running_broker(
        tmp_path / "broker",
        listeners="PLAINTEXT://127.0.0.1:0,SASL://127.0.0.1:0",
        listener_security_protocol_map="PLAINTEXT:PLAINTEXT,SASL:SASL_SSL",
        sasl_enabled_mechanisms=MECHANISM,
        ssl_keystore_location=write_pem(tmp_path / "broker.pem", "CN=broker"),
        connection_failed_authentication_delay_ms=1,
        **{"listener_name_sasl_scram-sha-512_sasl_jaas_config": LOGIN_MODULE},
    ) as services:
        ports = {endpoint.listener: endpoint.port for endpoint in services.broker.endpoints}
        settings = {"bootstrap.servers": f"127.0.0.1:{ports['PLAINTEXT']}"}
        async with KafkaClient(read_client_properties(None, settings)) as admin:
            (await passwords.set_passwords(admin, MECHANISM, {"a": "1", "b": "2"})).complete()
        settings |= {"security.protocol": "SSL", "ssl.ca.location": str(write_trust(tmp_path / "trust.pem"))}
        anonymous, address = Watched(read_client_properties(None, settings)), Address("127.0.0.1", ports["SASL"])
        verify = partial(passwords.verify_passwords, anonymous, address, MECHANISM, {"a": "1", "b": "wrong"})
        gc.disable()
        try:
            async with asyncio.timeout(LIMIT_S):
                # A broker may learn of new passwords after its response.
                while not (found := await verify())["a"]:
                    pass
            await until(lambda: not connections)
        finally:
            gc.enable()
    assert found == {"a": True, "b": False}
