"""Kerberos between Corral and Apache's programs, in both directions."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest

import corral
from corral.testing import Server
from tests.support import kdc
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import APACHE_JARS, HERE, KAFKA_JARS, SERVERS, free_port, java
from tests.support.waiting import OUTSIDE_LIMIT_S
from tests.support.zookeeper.kerberos import MODULE, section

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.skipif(not kdc.is_installed(), reason="run tools/peers.sh first: the KDC is missing")


@pytest.mark.parametrize("kind", SERVERS)
def test_javas_shell_and_corrals_client(tmp_path: Path, kind: str) -> None:
    with kdc.running_kdc(tmp_path, free_port()) as running:
        alice = running.keytab("alice")
        jaas = tmp_path / "jaas.conf"
        server_section = section("Server", "zookeeper/localhost", running.keytab("zookeeper/localhost"))
        jaas.write_text(server_section + section("Client", "alice", alice))
        properties = {
            "java.security.auth.login.config": jaas,
            "java.security.krb5.conf": running.environment["KRB5_CONFIG"],
            "zookeeper.authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        }
        with SERVERS[kind](tmp_path / "data", properties=properties) as server:
            address = f"localhost:{server.port}"
            with corral.sync.connect(address, login=corral.KerberosLogin("alice", alice)) as client:
                client.create("/hers", b"for alice alone", acl=[corral.Acl("sasl", "alice@CORRAL.TEST", "cdrwa")])
            with corral.sync.connect(address) as client, pytest.raises(corral.NoAuthError):
                client.get("/hers")
            flags = [f"-D{key}={text}" for key, text in properties.items()]
            flags += ["-Dzookeeper.sasl.client.canonicalize.hostname=false"]
            jvm = [*java(APACHE_JARS, HERE / "java"), *flags]
            command = [*jvm, "org.apache.zookeeper.ZooKeeperMain", "-server", address, "get", "/hers"]
            done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S)
            assert "for alice alone" in done.stdout, done.stdout + done.stderr


def test_both_kinds_of_broker_and_javas_client(tmp_path: Path) -> None:
    """Apache's broker is the controller: it logs in at Corral's, and tells it of the cluster."""
    with kdc.running_kdc(tmp_path, free_port()) as running, Server() as zookeeper:
        keys, alice = running.keytab("kafka/localhost"), running.keytab("alice")
        krb5 = f"-Djava.security.krb5.conf={running.environment['KRB5_CONFIG']}"
        settings = {
            "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": "GSSAPI",
            "sasl.mechanism.inter.broker.protocol": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
            "listener.name.plaintext.gssapi.sasl.jaas.config": (
                f'{MODULE} principal="kafka/localhost" keyTab="{keys}";'
            ),
        }
        apache = (APACHE[0], krb5, *APACHE[1:])
        brokers = []
        for number, command in enumerate((apache, CORRAL)):
            directory = tmp_path / f"broker{number}"
            directory.mkdir()
            own = {"broker.id": number, **settings}
            brokers.append(KafkaBroker(command, zookeeper.address, directory, host="localhost", **own))
        with brokers[0], brokers[1]:
            for broker in brokers:
                login = [*compiled("KafkaLogins", KAFKA_JARS, krb5), broker.address, "GSSAPI", "alice", str(alice)]
                done = subprocess.run(login, check=False, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S)
                assert done.stdout == "logged in\n", done.stderr
