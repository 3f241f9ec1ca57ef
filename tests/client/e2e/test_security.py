"""The client, the blocking client and the shell with TLS and logins: allowed and refused."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

import corral
from corral.cli.shell.entry import shell
from corral.kafka.server.config.reading import read
from corral.services import Services
from corral.testing import Server
from tests.support.certificates import stranger, write_pem, write_trust
from tests.support.zookeeper.client_peer import refusal

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

JAAS = """
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_alice="a-secret" user_bob="b-secret"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="alice" password="a-secret"; };
Bob { org.apache.zookeeper.server.auth.DigestLoginModule required username="bob" password="b-secret"; };
Wrong { org.apache.zookeeper.server.auth.DigestLoginModule required username="alice" password="guessed"; };
"""


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("security")
    (directory / "jaas.conf").write_text(JAAS)
    (directory / "jaas.conf").chmod(0o600)
    write_pem(directory / "server.pem", "CN=server")
    write_pem(directory / "alice.pem", "CN=alice")
    write_pem(directory / "bob.pem", "CN=bob")
    write_pem(directory / "foreign.pem", "CN=alice", stranger())
    write_trust(directory / "ca.pem")
    write_trust(directory / "other-ca.pem", stranger())
    return directory


@pytest.fixture(scope="module")
def server(files: Path) -> Iterator[Server]:
    """One port for TLS and plain text; it serves only clients that log in."""
    settings = {
        "client.portUnification": "true",
        "ssl.keyStore.location": str(files / "server.pem"),
        "ssl.trustStore.location": str(files / "ca.pem"),
        "java.security.auth.login.config": str(files / "jaas.conf"),
        "sessionRequireClientSASLAuth": "true",
    }
    with Server(properties=settings) as running:
        yield running


def client_settings(files: Path, *, ca: str = "ca.pem", own: str = "alice.pem", section: str = "Client") -> Path:
    path = files / f"{ca}-{own}-{section}.properties"
    path.write_text(
        "zookeeper.client.secure=true\n"
        "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n"
        f"zookeeper.ssl.trustStore.location={files / ca}\n"
        f"zookeeper.ssl.keyStore.location={files / own}\n"
        f"java.security.auth.login.config={files / 'jaas.conf'}\n"
        f"zookeeper.sasl.clientconfig={section}\n"
    )
    return path


async def test_the_settings_of_a_java_client_are_enough(server: Server, files: Path) -> None:
    async with corral.connect(server.address, properties=client_settings(files)) as zk:
        names = {(each.scheme, each.user) for each in await zk.who_am_i()}
        assert {("sasl", "alice"), ("x509", "CN=alice")} <= names
        session = zk.session
        zk.reconnect()
        await zk.create("/a", acl=corral.CREATOR)
        assert zk.session is session
    with corral.sync.connect(server.address, login=corral.Login("alice", "a-secret")) as zk:
        assert zk.get("/a").data == b""


@pytest.mark.parametrize(
    ("wrong", "error", "reason"),
    [
        ({"section": "Wrong"}, corral.AuthFailedError, "refuses the name or the password"),
        ({"ca": "other-ca.pem"}, corral.ConnectionLoss, "certificate verify failed"),
        ({"own": "foreign.pem"}, corral.ConnectionLoss, "unknown ca"),
    ],
)
async def test_a_refusal_names_its_reason(
    server: Server, files: Path, wrong: dict[str, str], error: type[Exception], reason: str
) -> None:
    raised = await refusal(server.address, reason, properties=client_settings(files, **wrong))
    assert isinstance(raised, error)
    assert "guessed" not in str(raised)


def test_the_shell_takes_options_or_a_file(server: Server, files: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def run(*arguments: str) -> str:
        return CliRunner().invoke(shell, ["--server", str(server.address), *arguments, "whoami"]).output

    certificate = ["--ca", str(files / "ca.pem"), "--certificate", str(files / "alice.pem")]
    monkeypatch.setenv("CORRAL_PASSWORD", "a-secret")
    for arguments in ([*certificate, "--user", "alice"], ["-client-configuration", str(client_settings(files))]):
        said = run(*arguments)
        assert "x509: CN=alice" in said
        assert "sasl: alice" in said
    monkeypatch.setenv("CORRAL_PASSWORD", "guessed")
    assert "refuses the name or the password" in run(*certificate, "--user", "alice")


async def test_a_broker_connects_with_its_certificate_and_login(server: Server, files: Path, tmp_path: Path) -> None:
    def services(authorities: str, timeout_ms: int = 60_000) -> Services:
        path = tmp_path / "server.properties"
        path.write_text(
            f"listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs={tmp_path / 'logs'}\n"
            f"zookeeper.connect={server.address}\nzookeeper.connection.timeout.ms={timeout_ms}\n"
            "zookeeper.ssl.client.enable=true\nzookeeper.set.acl=true\n"
            "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n"
            f"zookeeper.ssl.truststore.location={files / authorities}\n"
            f"zookeeper.ssl.keystore.location={files / 'alice.pem'}\n"
        )
        options = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={files / 'jaas.conf'}"}
        reading = read(path, environment=options)
        assert reading.warnings == ()
        return Services(reading.config)

    # A stalled host may not finish a handshake within the shorter times.
    for timeout_ms in (500, 5000, 30_000):
        with pytest.raises(corral.ConnectionLoss) as refusal:
            await services("other-ca.pem", timeout_ms).start()
        if "certificate" in str(refusal.value):
            break
    refusal.match("certificate verify failed")
    running = services("ca.pem")
    await running.start()
    async with corral.connect(server.address, properties=client_settings(files)) as zk:
        assert len(await zk.get_children("/brokers/ids")) == 1
    # Others may read the brokers' znodes, but not those with passwords.
    async with corral.connect(server.address, properties=client_settings(files, own="bob.pem", section="Bob")) as zk:
        assert await zk.get_children("/brokers/ids")
        with pytest.raises(corral.NoAuthError):
            await zk.set("/controller_epoch", b"9")
        with pytest.raises(corral.NoAuthError):
            await zk.get_children("/config/users")
    await running.stop()
