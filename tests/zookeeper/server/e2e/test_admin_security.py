"""The admin port with HTTPS, and snapshots through it: allowed and refused."""

from __future__ import annotations

import asyncio
import json
import ssl
from typing import TYPE_CHECKING

import corral
from corral.zookeeper.program import make_program
from corral.zookeeper.server.config import from_properties, load
from tests.support.certificates import client_context, write_pem, write_trust
from tests.support.interop.peers import free_port
from tests.support.zookeeper.admin_port import settings
from tests.support.zookeeper.snapshot_bytes import snapshot_bytes, stat

if TYPE_CHECKING:
    from pathlib import Path

ROOT = "digest root:r-secret"


async def ask(
    port: int, method: str, path: str, login: str = "", body: bytes = b"", tls: ssl.SSLContext | None = None
) -> tuple[int, bytes, bytes]:
    """Status, head and body of the answer."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    head = f"{method} /commands/{path} HTTP/1.1\r\nHost: here\r\nConnection: close\r\nContent-Length: {len(body)}\r\n"
    writer.write(f"{head}{f'Authorization: {login}' if login else 'X: y'}\r\n\r\n".encode() + body)
    answer = await asyncio.wait_for(reader.read(), 60)
    writer.close()
    head_text, _, rest = answer.partition(b"\r\n\r\n")
    return int(head_text.split()[1]), head_text.lower(), rest


def plain(chunked: bytes) -> bytes:
    """The content of a body in chunks."""
    found = b""
    while chunked:
        size, _, chunked = chunked.partition(b"\r\n")
        found, chunked = found + chunked[: int(size, 16)], chunked[int(size, 16) + 2 :]
    return found


async def test_a_member_refuses_a_snapshot_and_says_what_to_do(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("1")
    member = {"server.1": "127.0.0.1:{}:{}", "initLimit": "150", "syncLimit": "150", "standaloneEnabled": "false"}
    member["server.1"] = member["server.1"].format(free_port(), free_port())

    server = make_program(from_properties(settings(tmp_path, **member, tickTime="200")))
    await server.start()
    assert server.admin_ports is not None
    (port,) = server.admin_ports.ports
    while (await ask(port, "GET", "isro"))[2].count(b"currently serving"):
        await asyncio.sleep(0.02)
    # The body is longer than one that is kept in memory.
    status, _, body = await ask(port, "POST", "restore", ROOT, bytes(3 << 20))
    assert (status, b"initialize --force --snapshot FILE" in body) == (409, True)
    await server.stop()


async def test_snapshots_are_sent_and_restored(tmp_path: Path) -> None:
    given = settings(
        tmp_path / "data",
        **{
            "admin.portUnification": "true",
            "admin.rateLimiterIntervalInMS": "0",
            "ssl.quorum.keyStore.location": str(write_pem(tmp_path / "server.pem", "CN=server")),
            "ssl.quorum.trustStore.location": str(write_trust(tmp_path / "ca.pem")),
            "ssl.quorum.trustStore.password": "t-secret",
        },
    )
    (tmp_path / "zoo.cfg").write_text("".join(f"{key}={text}\n" for key, text in given.items()))

    server = make_program(load(tmp_path / "zoo.cfg", environment={}))
    await server.start()
    assert server.admin_ports is not None
    (port,) = server.admin_ports.ports
    tls = client_context(tmp_path)
    address = f"127.0.0.1:{server.port}"
    async with corral.connect(address) as zk:
        await zk.add_auth("digest", "root:r-secret")
        await zk.set_acl("/", corral.CREATOR)
        await zk.create("/kept", b"1")
        status, head, body = await ask(port, "GET", "snapshot", ROOT, tls=tls)
        assert status == 200
        assert b"last_zxid: 0x" in head
        assert b"strict-transport-security" in head
        snapshot = plain(body)
        await zk.set("/kept", b"2")
        await zk.create("/later")

    for login, expected in (("", 401), ("nonsense x", 401), ("digest joe:guessed", 403), ("ip", 403)):
        assert (await ask(port, "GET", "snapshot", login))[0] == expected
        assert (await ask(port, "POST", "restore", login, snapshot))[0] == expected
    status, _, body = await ask(port, "POST", "restore", ROOT, snapshot[:-9])
    assert status == 500
    assert b"the data stay as they are" in body
    assert "t-secret" not in str(await ask(port, "GET", "icfg"))

    # A fuzzy snapshot of a server that was far ahead of this one.
    fuzzy = snapshot_bytes({"": (b"", stat(0)), "/ahead": (b"", stat(7 << 32))}, {}, 5)
    status, _, body = await ask(port, "POST", "restore", ROOT, fuzzy)
    assert (status, b"accept_fuzzy=true" in body) == (409, True)
    status, _, body = await ask(port, "POST", "restore?accept_fuzzy=true", ROOT, fuzzy)
    assert json.loads(body)["last_zxid"] > 7 << 32
    assert "may lack znodes" in json.loads(body)["warning"]

    status, _, body = await ask(port, "POST", "restore", ROOT, snapshot, tls)
    assert status == 200, body
    restored = json.loads(body)["last_zxid"]
    figures = dict(server.words.monitored())
    assert (figures["cnt_restore_time"], figures["insecure_admin_count"]) == (2, 12)
    for _ in range(2):
        async with corral.connect(address) as zk:
            await zk.add_auth("digest", "root:r-secret")
            assert (await zk.get("/kept")).data == b"1"
            assert await zk.exists("/later") is None
            assert (await zk.set("/kept", b"1")).mzxid > restored
        # The data are there after a restart as well.
        await server.stop()
        text = (tmp_path / "zoo.cfg").read_text().replace("admin.rateLimiterIntervalInMS=0", "")
        (tmp_path / "zoo.cfg").write_text(text)
        server = make_program(load(tmp_path / "zoo.cfg", environment={}))
        await server.start()
        address = f"127.0.0.1:{server.port}"
    assert server.admin_ports is not None
    (port,) = server.admin_ports.ports
    asked = [await ask(port, "GET", "snapshot?streaming=false", ROOT) for _ in range(2)]
    assert [status for status, *_ in asked] == [200, 429]
    await server.stop()
