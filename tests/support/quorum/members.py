"""An ensemble whose members run on the test's event loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import corral
from corral.client import Client
from corral.zookeeper.quorum.election.vote import Role
from corral.zookeeper.quorum.peer import Peer
from corral.zookeeper.server.config import from_properties
from tests.support.quorum.ensembles import ensemble_on_free_ports, free_ports

PATIENCE_S = 90


class Members:
    """The members of one ensemble, which can be stopped and started again."""

    def __init__(self, directory: Path, number: int, observers: int = 0, **settings: str) -> None:
        self.ensemble = self.everybody = ensemble_on_free_ports(number, observers)
        self.directory = directory
        self.settings = settings
        taken = {each[n] for member in self.ensemble.members.values() for each in member.addresses for n in (1, 2)}
        free = [port for port in free_ports(4 * len(self.ensemble.members)) if port not in taken]
        self.ports: dict[int, int] = dict(zip(self.ensemble.members, free, strict=False))
        self.peers: dict[int, Peer] = {}
        self._is_new = True

    async def start(self, *sids: int) -> None:
        """A new ensemble serves before its last member has joined, but bears no fault until then. So wait for all."""
        is_new, self._is_new = self._is_new, False
        await self.launch(*sids)
        # Of two members, either both join or none.
        if is_new and len(sids) > 2:
            await Members.serving(self)

    async def launch(self, *sids: int) -> None:
        """Start members, and wait for no leader."""
        for sid in sids:
            properties = {
                "dataDir": str(self.directory / str(sid)),
                "clientPort": str(self.ports[sid]),
                "clientPortAddress": "127.0.0.1",
                "tickTime": "100",
                "maxSessionTimeout": "60000",
                "forceSync": "no",
                **self.settings,
            }
            peer = Peer(sid, self.ensemble, from_properties(properties), init_limit=300, sync_limit=300)
            await peer.start()
            self.peers[sid] = peer

    async def stop(self, *sids: int) -> None:
        for sid in sids:
            await self.peers.pop(sid).stop()

    def hosts(self, *sids: int) -> str:
        return ",".join(f"127.0.0.1:{self.ports[sid]}" for sid in sids or self.ports)

    async def leader(self) -> int:
        """The one that serves as leader."""
        while True:
            for sid, peer in self.peers.items():
                if peer.role is Role.LEADING and peer.server is not None:
                    return sid
            await asyncio.sleep(0.005)

    async def serving(self) -> None:
        """Wait until all that run serve: then all are in step with their leader."""
        while any(each.server is None for each in self.peers.values()):
            await asyncio.sleep(0.005)

    async def trees(self) -> list[dict[bytes, bytes]]:
        """What each running member holds, once they have come to the same transaction."""
        while True:
            peers = list(self.peers.values())
            if all(each.server is not None for each in peers) and len({each.history.last_zxid for each in peers}) == 1:
                return [{path: node.refreshed() for path, node in each.history.tree.nodes.items()} for each in peers]
            await asyncio.sleep(0.005)


@asynccontextmanager
async def members(directory: Path, number: int = 3, observers: int = 0, **settings: str) -> AsyncIterator[Members]:
    made = Members(directory, number, observers, **settings)
    async with asyncio.timeout(PATIENCE_S):
        try:
            yield made
        finally:
            for peer in made.peers.values():
                await peer.stop()
    left = asyncio.all_tasks() - {asyncio.current_task()}
    assert left == set()


def client(hosts: str) -> Client:
    return corral.connect(hosts, session_timeout=30, backoff_first=0.01, backoff_max=0.05)


async def fill(zk: Client, top: str, number: int) -> None:
    await zk.ensure(top)
    await asyncio.gather(*[zk.create(f"{top}/{n}", b"x" * 100) for n in range(number)])
