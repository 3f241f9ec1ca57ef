"""Clients at Apache's server and at Corral's, with right and with wrong passwords and certificates.

Debian's C client can do neither TLS nor SASL; its digests are tried with its other checks.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import pytest
from click.testing import CliRunner
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.protocol.states import KeeperState
from kazoo.security import make_acl

import corral
from corral.cli.shell.entry import shell
from tests.support.certificates import stranger, write_pem, write_trust
from tests.support.interop.go_programs import build_go
from tests.support.interop.peers import APACHE_JARS, HERE, SERVERS, Server, java
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from pathlib import Path

MODULE: Final = "org.apache.zookeeper.server.auth.DigestLoginModule required"
PROVIDER: Final = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
DATA: Final = b"for alice alone"


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    directory = tmp_path_factory.mktemp("sasl")
    jaas = directory / "server.jaas"
    jaas.write_text(f'Server {{ {MODULE} user_alice="s3cret" user_root="r00t"; }};')
    jaas.chmod(0o600)
    config = {
        "client.portUnification": "true",
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "ssl.keyStore.location": str(write_pem(directory / "server.pem", "CN=server")),
        "ssl.trustStore.location": str(write_trust(directory / "ca.pem")),
    }
    properties = {
        "java.security.auth.login.config": jaas,
        "zookeeper.fips-mode": "false",
        "zookeeper.superUser": "root",
        "zookeeper.authProvider.1": PROVIDER,
        "zookeeper.authProvider.x509": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
    }
    with SERVERS[request.param](directory / "data", config, properties=properties) as running:
        with kazoo_client(running, "alice", "s3cret") as client:
            client.start(90)
            client.create("/closed", DATA, acl=[make_acl("sasl", "alice", all=True)])
            client.create("/open", b"for everybody")
        yield running


@contextmanager
def kazoo_client(server: Server, user: str = "", password: str = "") -> Iterator[KazooClient]:
    """Without a user the client does not log in."""
    options = {"mechanism": "DIGEST-MD5", "username": user, "password": password} if user else None
    client = KazooClient(server.address, timeout=30, sasl_options=options, connection_retry={"max_tries": 1})
    try:
        yield client
    finally:
        client.stop()
        client.close()


def states_until_refused(client: KazooClient) -> list[str]:
    # kazoo is CONNECTED before it logs in. After a refusal, start() returns or raises, depending on which of its
    # threads runs first.
    states: list[str] = []
    client.add_listener(lambda _: states.append(client.client_state))
    client.start_async()
    wait_until(lambda: len(states) > 1, "the end of the session")
    return states


def test_kazoo(server: Server) -> None:
    for user, password in (("alice", "s3cret"), ("root", "r00t")):
        with kazoo_client(server, user, password) as client:
            client.start(90)
            assert client.get("/closed")[0] == DATA
    for user in ("alice", "mallory"):
        with kazoo_client(server, user, "wrong") as client:
            assert states_until_refused(client) == [KeeperState.CONNECTED, KeeperState.AUTH_FAILED]
    with kazoo_client(server) as client:
        client.start(90)
        with pytest.raises(NoAuthError):
            client.get("/closed")


def test_apaches_shell(server: Server, tmp_path: Path) -> None:
    def read_closed(password: str) -> str:
        jaas = tmp_path / "client.jaas"
        jaas.write_text(f'Client {{ {MODULE} username="alice" password="{password}"; }};')
        flags = (f"-Djava.security.auth.login.config={jaas}", "-Dzookeeper.fips-mode=false")
        jvm = [*java(APACHE_JARS, HERE / "java"), *flags]
        command = [*jvm, "org.apache.zookeeper.ZooKeeperMain", "-server", server.address, "get", "/closed"]
        return subprocess.run(command, check=False, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S).stdout

    assert DATA.decode() in read_closed("s3cret")
    assert DATA.decode() not in read_closed("wrong")


@pytest.mark.short_timeouts
def test_corrals_client_and_shell(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trust, own = write_trust(tmp_path / "ca.pem"), write_pem(tmp_path / "alice.pem", "CN=alice")
    foreign = write_pem(tmp_path / "foreign.pem", "CN=alice", stranger())
    secured = {"client.secure": "true", "ssl.trustStore.location": str(trust)}
    jaas = tmp_path / "client.jaas"
    jaas.write_text(f'Client {{ {MODULE} username="alice" password="s3cret"; }};')
    login = {"java.security.auth.login.config": str(jaas)}
    for properties in (login, {**login, **secured, "ssl.keyStore.location": str(own)}):
        with corral.sync.connect(server.address, properties=properties) as client:
            assert client.get("/closed").data == DATA
    with pytest.raises(corral.AuthFailedError, match="refuses the name or the password"):
        corral.sync.connect(server.address, login=corral.Login("alice", "wrong")).start()
    refused = {**secured, "ssl.keyStore.location": str(foreign)}
    with pytest.raises(corral.ConnectionLoss):
        corral.sync.connect(server.address, properties=refused, connect_timeout=2).start()
    monkeypatch.setenv("CORRAL_PASSWORD", "s3cret")
    options = ["--server", server.address, "--ca", str(trust), "--certificate", str(own), "--user", "alice"]
    assert DATA.decode() in CliRunner().invoke(shell, [*options, "get", "/closed"]).output


def test_go_client(server: Server, tmp_path: Path) -> None:
    program = tmp_path / "secured"
    build_go(HERE / "go" / "secured", program)
    trust = write_trust(tmp_path / "ca.pem")

    def read(own: Path) -> str:
        command = [str(program), server.address, str(trust), str(own)]
        return subprocess.run(command, check=False, capture_output=True, text=True, timeout=OUTSIDE_LIMIT_S).stdout

    assert read(write_pem(tmp_path / "alice.pem", "CN=alice")) == "read: for everybody\n"
    assert "refused" in read(write_pem(tmp_path / "foreign.pem", "CN=alice", stranger()))
