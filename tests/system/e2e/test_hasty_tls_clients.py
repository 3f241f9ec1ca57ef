"""Each port with TLS bears a client that sends everything at once and leaves. A stack trace would fail these tests."""

import struct
from pathlib import Path

import pytest
import uvloop

from corral.jute.records import ConnectRequest
from corral.testing import Server
from tests.support.certificates import client_context, write_pem, write_trust
from tests.support.hasty_tls import send_all_and_leave
from tests.support.kafka.running_broker import running_broker
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.zookeeper.in_process import frame
from tests.support.zookeeper.tls_words import word

API_VERSIONS = frame(struct.pack(">hhih", 18, 0, 1, -1))
SESSION = frame(ConnectRequest(0, 0, 30_000, 0, bytes(16)).to_bytes())


@pytest.fixture
def own(tmp_path: Path) -> str:
    return str(write_pem(tmp_path / "own.pem", "CN=own"))


async def test_the_ports_of_a_coordination_server(tmp_path, own):
    secure, admin, trust = free_port(), free_port(), str(write_trust(tmp_path / "trust.pem"))
    properties = {
        **{f"{prefix}.keyStore.location": own for prefix in ("ssl", "ssl.quorum")},
        **{f"{prefix}.trustStore.location": trust for prefix in ("ssl", "ssl.quorum")},
        "secureClientPort": str(secure),
        "admin.enableServer": "true",
        "admin.serverAddress": "127.0.0.1",
        "admin.serverPort": str(admin),
        "admin.forceHttps": "true",
        "admin.needClientAuth": "true",
    }
    context = client_context(tmp_path, Path(own))
    with Server(properties=properties):
        for data in (SESSION, b"cons", b"x"):
            await send_all_and_leave(secure, context, data)
        for command in (b"connections", b"watches"):
            await send_all_and_leave(admin, context, b"GET /commands/%s HTTP/1.1\r\nHost: localhost\r\n\r\n" % command)
        assert word(secure, "ruok", context) == "imok"


def test_the_listener_of_a_broker(tmp_path, own):
    async def main():
        port = free_port()
        settings = {
            "listeners": f"PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{port}",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": own,
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(write_trust(tmp_path / "trust.pem")),
            "ssl.client.auth": "required",
        }
        async with running_broker(tmp_path / "data", **settings) as services:
            for data in (API_VERSIONS, b"x"):
                await send_all_and_leave(port, client_context(tmp_path, Path(own)), data)
            await until(lambda: all(each.principal != "User:CN=own" for each in services.broker.connections))

    uvloop.run(main())
