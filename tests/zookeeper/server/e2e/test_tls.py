"""Clients with TLS: who gets in, as whom, and what the log says about the others."""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
import time
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING

import pytest
from kazoo.client import KazooClient

from corral.client import Acl, connect
from corral.client.errors import NoAuthError
from corral.testing import Ensemble, Server
from corral.zookeeper.server.config import ConfigError, from_properties
from tests.support.certificates import authority, client_context, stranger, write_pem, write_trust
from tests.support.waiting import PATIENT_MEMBERS, wait_until
from tests.support.zookeeper.client_peer import PATIENCE_S
from tests.support.zookeeper.tls_words import word

if TYPE_CHECKING:
    from pathlib import Path


def settings(directory: Path, **others: str) -> dict[str, str]:
    return {
        "ssl.keyStore.location": str(write_pem(directory / "server.pem", "CN=server")),
        "ssl.trustStore.location": str(write_trust(directory / "trust.pem")),
        **{name.replace("_", "."): value for name, value in others.items()},
    }


def secure_port(server: Server) -> int:
    """The port for clients with TLS, as the command ``conf`` shows it."""
    (line,) = [line for line in word(server.port, "conf").splitlines() if line.startswith("secureClientPort=")]
    return int(line.partition("=")[2])


@asynccontextmanager
async def client(port: int, context: ssl.SSLContext | None):
    async with asyncio.timeout(PATIENCE_S), connect(f"127.0.0.1:{port}", ssl=context) as zk:
        yield zk


def test_a_certificate_is_an_identity(tmp_path):
    trusting = {
        name: client_context(tmp_path, write_pem(tmp_path / f"{name}.pem", f"CN={name},O=Example"))
        for name in ("alice", "bob", "root")
    }
    own = settings(tmp_path, secureClientPort="0", X509AuthenticationProvider_superUser="CN=root,O=Example")

    async def main(plain: int, secure: int) -> None:
        async with (
            client(secure, trusting["alice"]) as alice,
            client(secure, trusting["bob"]) as bob,
            client(secure, trusting["root"]) as root,
            client(plain, None) as anonymous,
        ):
            await alice.create("/hers", b"x" * 500_000, acl=[Acl("x509", "CN=alice,O=Example")])
            await alice.create("/also-hers", b"", acl=[Acl("auth", "")])
            assert len((await alice.get("/hers")).data) == 500_000
            for path in ("/hers", "/also-hers"):
                assert await root.get(path)
                for refused in (bob, anonymous):
                    with pytest.raises(NoAuthError):
                        await refused.get(path)

    with Server(properties=own) as server:
        secure = secure_port(server)
        asyncio.run(main(server.port, secure))
        assert word(secure, "ruok", trusting["bob"]) == "imok"
        kazoo = KazooClient(
            f"127.0.0.1:{secure}",
            timeout=30,
            use_ssl=True,
            ca=str(tmp_path / "trust.pem"),
            certfile=str(tmp_path / "alice.pem"),
            keyfile=str(tmp_path / "alice.pem"),
        )
        with closing(kazoo):
            kazoo.start(PATIENCE_S)
            assert kazoo.get("/also-hers")[0] == b""
            kazoo.stop()


def test_connections_and_handshakes_are_counted(tmp_path):
    """The key store has the files of a Kubernetes Secret."""
    issued = authority().issue("CN=server", ["localhost", "127.0.0.1"])
    (tmp_path / "tls.crt").write_bytes(issued.certificate_pem)
    (tmp_path / "tls.key").write_bytes(issued.key_pem)
    own = settings(tmp_path, ssl_keyStore_location=str(tmp_path / "tls.crt"), ssl_keyStore_type="PEM")
    context = client_context(tmp_path, write_pem(tmp_path / "good.pem", "CN=good"))
    with Server(properties=own | {"secureClientPort": "0"}) as server:
        port = secure_port(server)

        def figure(name):
            return int(dict(line.split("\t") for line in word(port, "mntr", context).splitlines())[f"zk_{name}"])

        plain = figure("non_mtls_local_conn_count")
        word(server.port, "ruok")
        assert (figure("non_mtls_local_conn_count"), figure("non_mtls_remote_conn_count")) == (plain + 1, 0)
        with socket.create_connection(("127.0.0.1", port)) as slow:
            slow.sendall(b"\x16")
            # On a stalled host the handshake may have expired already.
            wait_until(lambda: figure("outstanding_tls_handshake") or figure("unsuccessful_handshake"))
        word(port, "ruok")
        wait_until(lambda: (figure("outstanding_tls_handshake"), figure("unsuccessful_handshake")) == (0, 2))


def test_others_are_disconnected_and_the_log_says_why(tmp_path, caplog):
    good = client_context(tmp_path, write_pem(tmp_path / "good.pem", "CN=good"))
    expired = client_context(tmp_path, write_pem(tmp_path / "expired.pem", "CN=expired", days=-1))
    forged = client_context(tmp_path, write_pem(tmp_path / "forged.pem", "CN=good", stranger()))
    nameless = client_context(tmp_path)
    distrustful = ssl.create_default_context(cafile=str(write_trust(tmp_path / "other.pem", stranger())))
    old = client_context(tmp_path, tmp_path / "good.pem")
    old.maximum_version = ssl.TLSVersion.TLSv1_2

    def refused_because(port: int, context: ssl.SSLContext | None, reason: str) -> None:
        assert word(port, "ruok", context) == ""
        # The server writes its log while the client is being disconnected.
        deadline = time.monotonic() + PATIENCE_S
        while reason not in caplog.text and time.monotonic() < deadline:
            time.sleep(0.01)
        assert reason in caplog.text

    cases = (
        (None, "it speaks plain text, and this port only TLS"),
        (expired, "its certificate is refused (certificate has expired)"),
        (forged, "its certificate is refused (unable to get local issuer certificate)"),
        (nameless, "it shows no certificate, and this port needs one"),
        (distrustful, "it refuses this server or its certificate (unknown ca)"),
        (old, "it offers only versions of TLS that are switched off here"),
    )
    with Server(properties=settings(tmp_path, secureClientPort="0", ssl_enabledProtocols="TLSv1.3")) as server:
        port = secure_port(server)
        # Half a handshake holds up no other client.
        with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as half:
            half.sendall(b"\x16\x03\x01")
            for context, reason in cases:
                refused_because(port, context, reason)
                assert word(port, "ruok", good) == "imok"


@pytest.mark.parametrize("port_key", ["secureClientPort", "client.portUnification"])
def test_a_certificate_for_another_host(tmp_path, port_key):
    """``HOSTS``, for which the other tests' certificates are, has this machine's address."""
    issued = authority().issue("CN=stolen", ("client.example",))
    (tmp_path / "stolen.pem").write_bytes(issued.key_pem + issued.certificate_pem)
    own = client_context(tmp_path, write_pem(tmp_path / "own.pem", "CN=own"))
    stolen = client_context(tmp_path, tmp_path / "stolen.pem")
    is_separate = port_key == "secureClientPort"
    properties = {**settings(tmp_path), port_key: "0" if is_separate else "true"}
    for checks in ("false", "true"):
        with Server(properties={**properties, "ssl.clientHostnameVerification": checks}) as server:
            port = secure_port(server) if is_separate else server.port
            assert word(port, "ruok", own) == "imok"
            assert word(port, "ruok", stolen) == ("" if checks == "true" else "imok")


def test_one_port_for_both(tmp_path):
    own = settings(tmp_path, client_portUnification="true", ssl_clientAuth="none")
    with Ensemble(3, properties=own | PATIENT_MEMBERS) as ensemble:
        port = int(next(iter(ensemble.addresses.values())).rpartition(":")[2])

        async def main() -> None:
            async with client(port, client_context(tmp_path)) as secure, client(port, None) as plain:
                await secure.create("/a", b"1")
                await plain.sync()
                assert (await plain.get("/a")).data == b"1"

        asyncio.run(main())
        # Somebody who says nothing, or resets the connection, harms nobody.
        for _ in range(3):
            silent = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
            silent.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            silent.close()
        assert word(port, "ruok") == word(port, "ruok", client_context(tmp_path)) == "imok"


def test_a_server_for_clients_with_tls_only(tmp_path, caplog):
    own = {"dataDir": str(tmp_path), "secureClientPort": "2281", **settings(tmp_path)}
    config = from_properties(own)
    assert not caplog.text
    assert config.secure.is_only_port
    assert config.client_port == 2281
    with pytest.raises(ConfigError, match=r"ssl\.context\.supplier\.class=a\.B decides by a Java class"):
        from_properties({**own, "ssl.context.supplier.class": "a.B"})
    (tmp_path / "server.pem").write_text("")
    with pytest.raises(ConfigError, match=r"ssl.keyStore.location=.*server.pem: a key store in PEM needs"):
        from_properties(own)
