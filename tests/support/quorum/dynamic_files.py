"""Members that keep their dynamic configuration in files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from corral.system.host import Machine
from corral.zookeeper.program import make_peer
from corral.zookeeper.quorum.ensemble import Ensemble
from corral.zookeeper.server.config import ServerConfig, read
from tests.support.interop.peers import free_port
from tests.support.quorum.members import PATIENCE_S, Members


class WrittenMembers(Members):
    """Members whose configurations lie in files, as users write them."""

    def __init__(self, directory: Path, number: int, observers: int = 0, **settings: str) -> None:
        super().__init__(directory, number, observers, **settings)
        self.machines: dict[int, Machine] = {}
        self.client_ports_in_lines = True

    def file(self, sid: int) -> Path:
        return self.directory / str(sid) / "zoo.cfg"

    def line(self, sid: int, role: str = "participant") -> str:
        address = self.everybody.members[sid].addresses[0]
        client_port = f";127.0.0.1:{self.ports[sid]}" if self.client_ports_in_lines else ""
        return f"server.{sid}={address.host}:{address.quorum_port}:{address.election_port}:{role}{client_port}"

    def write(self, sid: int, *lines: str) -> None:
        """The file of one that is to begin with the members in ``lines``."""
        data = self.directory / str(sid) / "data"
        data.mkdir(parents=True)
        (data / "myid").write_text(f"{sid}\n")
        settings = {
            "dataDir": str(data),
            "clientPort": str(self.ports[sid]),
            "clientPortAddress": "127.0.0.1",
            "tickTime": "100",
            "initLimit": "300",
            "syncLimit": "300",
            "maxSessionTimeout": "60000",
            "forceSync": "no",
            "reconfigEnabled": "true",
            "skipACL": "yes",
            **self.settings,
        }
        self.file(sid).write_text("\n".join(["# Ours", *(f"{k}={v}" for k, v in settings.items()), *lines]) + "\n")

    def write_once(self, sid: int) -> None:
        """As above with the present members and itself, unless it has a file."""
        if not self.file(sid).exists():
            self.write(sid, *(self.line(each) for each in sorted({*self.ensemble.members, sid})))

    def move(self, sid: int) -> str:
        """Give one other ports; returns its line."""
        (address,) = self.everybody.members[sid].addresses
        address = address._replace(quorum_port=free_port(), election_port=free_port())
        self.ports[sid] = free_port()
        moved = self.everybody.members[sid]._replace(addresses=(address,))
        self.everybody = Ensemble({**self.everybody.members, sid: moved})
        return self.line(sid)

    def config(self, sid: int) -> ServerConfig:
        return read(self.file(sid), arguments=(), environment={}).config

    async def launch(self, *sids: int) -> None:
        for sid in sids:
            self.write_once(sid)
            self.peers[sid] = peer = make_peer(self.config(sid), self.machines.get(sid))
            await peer.start()

    async def serving(self, *sids: int) -> None:
        while any(self.peers[sid].server is None for sid in sids):
            await asyncio.sleep(0.01)

    def files(self, sid: int) -> set[str]:
        return {path.name for path in self.file(sid).parent.iterdir()} - {"data"}


@asynccontextmanager
async def written(
    directory: Path, number: int = 3, observers: int = 0, **settings: str
) -> AsyncIterator[WrittenMembers]:
    made = WrittenMembers(directory, number, observers, **settings)
    async with asyncio.timeout(PATIENCE_S):
        try:
            yield made
        finally:
            for peer in made.peers.values():
                await peer.stop()


def only(them: WrittenMembers, *sids: int) -> None:
    them.ensemble = Ensemble({sid: them.everybody.members[sid] for sid in sids})
