"""Certificates are replaced while Apache's broker runs, and while Corral's does, by what Kafka's tools send."""

from __future__ import annotations

import signal
import socket
import ssl
from typing import TYPE_CHECKING

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from cryptography import x509

from corral.sync import connect
from corral.testing import Server
from tests.support.certificates import PASSWORD, authority, client_context
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import LOOPBACK
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from pathlib import Path


def is_open(port: int) -> bool:
    """A broker opens one port after the other."""
    try:
        socket.create_connection((LOOPBACK, port), 1).close()
    except OSError:
        return False
    return True


def serial_number(port: int, context: ssl.SSLContext) -> int:
    wait_until(lambda: is_open(port), "the port is open", OUTSIDE_LIMIT_S)
    with (
        socket.create_connection((LOOPBACK, port), OUTSIDE_LIMIT_S) as plain,
        context.wrap_socket(plain, server_hostname=LOOPBACK) as secured,
    ):
        certificate = secured.getpeercert(binary_form=True)
    assert certificate is not None
    return x509.load_der_x509_certificate(certificate).serial_number


def change(admin: AdminClient, **settings: str) -> str:
    """Change settings of the listener. Returns the error."""
    entries = [
        ConfigEntry(f"listener.name.tls.{key.replace('_', '.')}", value, incremental_operation=AlterConfigOpType.SET)
        for key, value in settings.items()
    ]
    resource = ConfigResource(ResourceType.BROKER, "0", incremental_configs=entries)
    error = admin.incremental_alter_configs([resource])[resource].exception(OUTSIDE_LIMIT_S)
    return "" if error is None else str(error)


def test_new_key_store(tmp_path: Path) -> None:
    stores, numbers = [], []
    for number in range(3):
        issued = authority().issue("CN=server", [LOOPBACK])
        stores.append(tmp_path / f"{number}.p12")
        stores[-1].write_bytes(issued.pkcs12(PASSWORD if number < 2 else "another"))
        numbers.append(x509.load_pem_x509_certificate(issued.certificate_pem).serial_number)
    others = {"other": ("CN=other", [LOOPBACK]), "nameless": ("CN=server", [])}
    for name, (subject, hosts) in others.items():
        (tmp_path / f"{name}.p12").write_bytes(authority().issue(subject, hosts).pkcs12(PASSWORD))
    context = client_context(tmp_path)
    settings = {
        "listener_security_protocol_map": "PLAINTEXT:PLAINTEXT,TLS:SSL",
        "listener_name_tls_ssl_keystore_location": stores[0],
        "listener_name_tls_ssl_keystore_password": PASSWORD,
        "listener_name_tls_ssl_key_password": PASSWORD,
        "listener_name_tls_ssl_keystore_type": "PKCS12",
        "password_encoder_secret": "the secret of the encoder",
    }
    with Server() as zookeeper:
        broker = KafkaBroker(APACHE, zookeeper.address, tmp_path, **settings)
        port = int(broker.add_listener("TLS").rpartition(":")[2])
        with broker:
            for command, old, new in ((APACHE, 0, 1), (CORRAL, 1, 2)):
                if broker.command != command:
                    # What one broker has stored, the other one reads.
                    broker.end(signal.SIGTERM)
                    broker.command = command
                    broker.start()
                admin = AdminClient({"bootstrap.servers": broker.address, "log_level": 0})
                wait_until(
                    lambda admin=admin: admin.list_topics(timeout=OUTSIDE_LIMIT_S).controller_id >= 0,
                    "a controller",
                    OUTSIDE_LIMIT_S,
                )
                assert serial_number(port, context) == numbers[old]
                refused = change(admin, ssl_keystore_location=str(stores[new]), ssl_keystore_password="mistaken")
                assert "mistaken" not in refused
                assert "INVALID_REQUEST" in refused
                assert serial_number(port, context) == numbers[old]
                # Clients would not recognise a broker with these certificates.
                passwords = dict.fromkeys(("ssl_keystore_password", "ssl_key_password"), PASSWORD)
                for name in others:
                    refused = change(admin, ssl_keystore_location=str(tmp_path / f"{name}.p12"), **passwords)
                    assert "INVALID_REQUEST" in refused, refused
                password = PASSWORD if new < 2 else "another"
                passwords = dict.fromkeys(("ssl_keystore_password", "ssl_key_password"), password)
                assert not change(admin, ssl_keystore_location=str(stores[new]), **passwords)
                wait_until(lambda: serial_number(port, context) == numbers[new], "the new certificate", OUTSIDE_LIMIT_S)  # noqa: B023
            broker.end(signal.SIGTERM)
            broker.command = APACHE
            broker.start()
            wait_until(lambda: serial_number(port, context) == numbers[2], "what Corral has stored", OUTSIDE_LIMIT_S)
        with connect(zookeeper.address) as client:
            stored = client.get("/config/brokers/0").data
    assert b"keystore.password" in stored
    for secret in (PASSWORD.encode(), b"another"):
        assert secret not in stored
