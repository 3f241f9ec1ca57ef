"""Clients whose sockets the compiled module reads beside the event loop: what else than plain requests may come."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
import uvloop

from corral.jute.ops import OpCode
from corral.jute.records import ConnectRequest, PathRequest, PathWatchRequest, SetDataRequest
from corral.system.native import NATIVE
from corral.zookeeper.server.config import ServerConfig, StorageConfig
from corral.zookeeper.server.server import Server
from tests.support.waiting import until
from tests.support.zookeeper.in_process import create, request

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.skipif(
    not hasattr(NATIVE, "ClientSockets"), reason="only the compiled module on Linux does it"
)

LARGE = bytes(900_000)


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def reply(self) -> bytes:
        return await self.reader.readexactly(int.from_bytes(await self.reader.readexactly(4), "big"))

    async def ask(self, *requests: bytes) -> list[bytes]:
        self.writer.write(b"".join(requests))
        return [await self.reply() for _ in requests]


@asynccontextmanager
async def connected(server: Server) -> AsyncIterator[Client]:
    client = Client(*await asyncio.open_connection("127.0.0.1", server.port))
    first = ConnectRequest(0, 0, 30_000, 0, bytes(16)).to_bytes()
    client.writer.write(len(first).to_bytes(4, "big") + first)
    await client.reply()
    yield client
    client.writer.close()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_life_of_a_client(tmp_path: Path, run: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        problems: list[dict[str, Any]] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
        config = ServerConfig(
            data_dir=tmp_path,
            client_port=0,
            client_port_address="127.0.0.1",
            storage=StorageConfig(force_sync=False, prealloc_size_kb=0),
        )
        server = Server(config)
        await server.start()
        read = request(3, OpCode.GET_DATA, PathWatchRequest(b"/a", False))
        async with connected(server) as one, connected(server) as other:
            await until(lambda: all(each._is_read_beside for each in server.connections))
            await one.ask(request(1, OpCode.CREATE, create(b"/a", b"")))
            # Longer than what is read at once, and in two pieces; then more replies than the socket takes.
            written = request(2, OpCode.SET_DATA, SetDataRequest(b"/a", LARGE, -1))
            one.writer.write(written[:100])
            await one.writer.drain()
            await other.ask(read)
            await one.ask(written[100:])
            other.writer.write(read * 50)
            await until(lambda: any(each._write_paused for each in server.connections))
            assert len((await one.ask(read))[0]) > len(LARGE)
            assert {len(await other.reply()) for _ in range(50)} == {16 + 4 + len(LARGE) + 68}
            # An unexpected error ends only the connection in which it happened.
            with monkeypatch.context() as broken:
                broken.setattr("corral.zookeeper.server.connection.Connection._read", None)
                one.writer.write(request(4, OpCode.GET_ACL, PathRequest(b"/a")))
                assert await one.reader.read() == b""
            assert [type(each["exception"]) for each in problems] == [TypeError]
            assert len(await other.ask(read)) == 1
        await until(lambda: not len(server.connections))
        await server.stop()

    run(main())
