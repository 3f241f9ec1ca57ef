"""The HTTP ports of a server and of a member that has no leader."""

from __future__ import annotations

import asyncio
import json
import re
import socket
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest

from corral.client import connect
from corral.zookeeper.program import make_program
from corral.zookeeper.server.config import from_properties
from tests.support.interop.peers import free_port
from tests.support.zookeeper.admin_port import PROMETHEUS, ask, get, settings

if TYPE_CHECKING:
    from pathlib import Path

SAMPLE = re.compile(r'[a-z_0-9]+(\{[a-z]+="[^"]*"\})? -?[0-9.e+]+')


async def test_a_server_tells_how_it_is(tmp_path: Path) -> None:
    metrics = {"metricsProvider.className": PROMETHEUS, "metricsProvider.httpPort": "0"}
    metrics["fsync.warningthresholdms"] = "0"
    server = make_program(from_properties(settings(tmp_path, **metrics)))
    await server.start()
    try:
        assert server.admin_ports is not None
        admin, exporter = server.admin_ports.ports
        assert await get(admin, "/livez") == (200, "ok\n")
        assert await get(admin, "/readyz?verbose") == (200, "ok\n")
        assert json.loads((await get(admin, "/commands/isro"))[1])["read_only"] is False
        status, text = await get(exporter, "/metrics")
        assert status == 200
        samples = [line for line in text.splitlines() if not line.startswith("#")]
        assert all(map(SAMPLE.fullmatch, samples)), samples
        assert "znode_count 5.0" in samples
        assert "zookeeper_inmemorydatatree_nodecount 5.0" in samples
        async with connect(f"127.0.0.1:{server.port}") as client:
            await client.create("/app", b"12345")
            await client.set("/app", b"123")
            await client.get("/app")
            await client.get_children("/app")
        samples = (await get(exporter, "/metrics"))[1].splitlines()
        # Apache's server counts the path and the data; and for reads, also the stat.
        assert 'write_per_namespace_sum{key="app"} 16.0' in samples
        assert 'read_per_namespace_count{key="app"} 2.0' in samples
        assert 'read_per_namespace_sum{key="app"} 147.0' in samples
        stats = json.loads((await get(admin, "/commands/srvr"))[1])["server_stats"]
        assert stats["fsync_threshold_exceed_count"] > 0
        assert (await get(exporter, "/commands"))[0] == 404
        assert (await get(admin, "/"))[0] == 404
        assert (await ask(admin, "POST /commands/ruok HTTP/1.1"))[0] == 405
        assert (await ask(admin, "nonsense"))[0] == 400
    finally:
        await server.stop()


async def test_a_member_without_a_leader_lives_but_is_not_ready(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("1")
    members = {"initLimit": "5", "syncLimit": "5"}
    members |= {f"server.{sid}": f"127.0.0.1:{free_port()}:{free_port()}" for sid in (1, 2, 3)}
    config = from_properties(settings(tmp_path, **members))
    member = make_program(config)
    await member.start()
    try:
        assert member.admin_ports is not None
        (port,) = member.admin_ports.ports
        assert await get(port, "/livez") == (200, "ok\n")
        assert await get(port, "/readyz") == (503, "no clients are served: this member is looking\n")
        answer = json.loads((await get(port, "/commands/monitor"))[1])
        assert answer["error"] == "This ZooKeeper instance is not currently serving requests"
        assert json.loads((await get(port, "/commands/zabstate"))[1])["zabstate"] == "election"
    finally:
        await member.stop()


@pytest.mark.parametrize("turns", range(6))
async def test_a_crash_closes_the_port_and_a_connection_that_is_arriving(tmp_path: Path, turns: int) -> None:
    server = make_program(from_properties(settings(tmp_path)))
    await server.start()
    assert server.admin_ports is not None
    with socket.create_connection(("127.0.0.1", server.admin_ports.ports[0])) as client:
        for _ in range(turns):
            await asyncio.sleep(0)
        server.crash()
        await server.stopped.wait()
        assert not server.admin_ports.ports
        client.settimeout(60)
        with suppress(ConnectionResetError):
            assert await asyncio.to_thread(client.recv, 1) == b""


async def test_a_port_in_use_is_only_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    taken = await asyncio.start_server(lambda *_: None, "127.0.0.1", 0)
    port = taken.sockets[0].getsockname()[1]
    server = make_program(from_properties(settings(tmp_path) | {"admin.serverPort": str(port)}))
    await server.start()
    await server.stop()
    taken.close()
    assert f"admin.serverPort: cannot listen on port {port} of 127.0.0.1" in caplog.text
