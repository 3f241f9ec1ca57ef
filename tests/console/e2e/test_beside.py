"""The console that a server starts: it knows more than others, and ends with the server."""

from __future__ import annotations

import signal
import socket
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest

from corral import sync
from corral.client import Acl
from corral.console.clusters import Place
from corral.system.http.users import Role, make_user
from tests.support.certificates import write_pem, write_trust
from tests.support.console.beside import server_with_console
from tests.support.console.browser import running_console
from tests.support.console.visitor import Visitor
from tests.support.interop.peers import free_port

if TYPE_CHECKING:
    from pathlib import Path

READ, CLOSED = [Acl("world", "anyone", "cdrwa")], [Acl("world", "anyone", "cdwa")]


def history_of(visitor: Visitor, path: str) -> list[tuple[str, str | None]]:
    """What has happened to a znode, and the data as far as it is shown."""
    status, answer = visitor.ask("GET", f"corral/znode/history?path={path}")
    assert status == 200, answer
    return [(each["what"], each["content"]["text"] if "content" in each else None) for each in answer["changes"]]


def test_server_and_console(tmp_path: Path) -> None:
    admin_port = free_port()
    lines = ("admin.serverAddress=127.0.0.1", f"admin.serverPort={admin_port}")
    with server_with_console(tmp_path, *lines) as service:
        visitor = Visitor(service.url)
        visitor.look()
        with sync.connect(service.address) as zk:
            zk.create("/open", b"one")
            zk.set("/open", b"two")
            zk.delete("/open")
            with zk.transaction() as transaction:
                transaction.create("/open", b"three")
            zk.create("/closed", b"secret", acl=CLOSED)
            zk.set_acl("/closed", READ)
            zk.set("/closed", b"public")
            expected = [("created", "three"), ("deleted", None), ("set", "two"), ("created", "one")]
            assert history_of(visitor, "/open") == expected
            # What nobody could read at its time is not shown afterwards.
            assert history_of(visitor, "/closed") == [("set", "public"), ("acl", None), ("created", None)]

            # Another console learns the same from the admin port.
            with running_console(Place("corral", service.address, admin_port=admin_port)) as url:
                other = Visitor(url)
                other.log_in("ada", "correct")
                assert history_of(other, "/open") == expected
                assert other.ask("POST", "corral/session/end", {"id": hex(zk.session.id)})[0] == 503

            assert visitor.ask("POST", "corral/session/end", {"id": hex(zk.session.id)}) == (200, {})
            assert visitor.ask("POST", "corral/session/end", {"id": "0x1"})[0] == 400
        service.process.send_signal(signal.SIGTERM)
        assert service.process.wait(30) == 0
        place = urlsplit(service.url)
        with pytest.raises(ConnectionRefusedError), socket.create_connection(("127.0.0.1", place.port or 0)):
            pass


def test_beside_a_server_that_takes_only_tls(tmp_path: Path) -> None:
    settings = tmp_path / "client.properties"
    trust = write_trust(tmp_path / "trust.pem")
    own = write_pem(tmp_path / "console.pem", "CN=console")
    settings.write_text(f"client.secure=true\nssl.trustStore.location={trust}\nssl.keyStore.location={own}\n")
    users = tmp_path / "users"
    users.write_text(make_user("ada", Role.VIEWER, "correct").line)
    lines = (
        "4lw.commands.whitelist=*",
        f"ssl.keyStore.location={write_pem(tmp_path / 'server.pem', 'CN=server')}",
        f"ssl.trustStore.location={trust}",
        f"console.clientConfiguration={settings}",
        f"console.users={users}",
    )
    with server_with_console(tmp_path, *lines, port="secureClientPort") as service:
        visitor = Visitor(service.url)
        visitor.log_in("ada", "correct")
        assert visitor.ask("GET", "corral/znode?path=/")[0] == 200
        # Another console has only the admin commands, which also need TLS.
        with running_console(Place("corral", service.address, client_settings=settings), users=users) as url:
            other = Visitor(url)
            other.log_in("ada", "correct")
            status, sessions = other.ask("GET", "corral/sessions")
            assert status == 200
            assert len(sessions["sessions"]) >= 2, sessions
