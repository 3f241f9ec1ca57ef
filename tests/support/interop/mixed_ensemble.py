"""An ensemble of Apache's and Corral's servers."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import corral
from corral.client import Client
from tests.support.interop.peers import Apache38Server, ApacheServer, mode_at
from tests.support.quorum.members import Members
from tests.support.waiting import OUTSIDE_LIMIT_S

PATIENCE_S = 2 * OUTSIDE_LIMIT_S
APACHES = {"A": ApacheServer, "8": Apache38Server}
JVM_ONLY = ("readonlymode.enabled", "java.security.auth.login.config", "zookeeper.fips-mode")
"""What Apache's servers do not take from ``zoo.cfg``."""
SETTINGS = {"tickTime": "200", "initLimit": "150", "syncLimit": "150"}
DIED_WITHOUT_LEADER = re.compile(r"Committed proposal cached out of order.*(\n\tat .*)*?\n\tat .*fastForwardDataBase")
"""A race in Apache 3.9: a learner that has lost its leader replays its log while a worker still applies a commit."""


class Mixed(Members):
    """An ensemble of members of the kinds that ``layout`` names: ``C`` Corral's, ``A`` Apache's, ``8`` Apache's 3.8."""

    def __init__(self, directory: Path, layout: str, observers: str = "", **settings: str) -> None:
        super().__init__(directory, len(layout), len(observers), tickTime=SETTINGS["tickTime"], **settings)
        self.kinds = dict(enumerate(layout + observers, 1))
        self.apaches: dict[int, ApacheServer] = {}

    async def launch(self, *sids: int) -> None:
        for sid in sids:
            if self.kinds[sid] == "C":
                await super().launch(sid)
            else:
                self._start_apache(sid)

    def _start_apache(self, sid: int) -> None:
        directory = self.directory / str(sid)
        directory.mkdir(exist_ok=True)
        (directory / "myid").write_text(str(sid))
        lines = [line.split("=") for line in self.ensemble.to_text().splitlines() if not line.startswith("version=")]
        config = {**dict(lines), **SETTINGS, **self.settings}
        properties = {key: config.pop(key) for key in JVM_ONLY if key in config}
        server = APACHES[self.kinds[sid]](directory, config, properties=properties, port=self.ports[sid])
        if not self.ensemble.members[sid].is_participant:
            server.config["peerType"] = "observer"
        server.begin()
        self.apaches[sid] = server

    async def stop(self, *sids: int) -> None:
        for sid in sids:
            if sid in self.peers:
                await super().stop(sid)
            else:
                self.apaches.pop(sid).kill()

    @property
    def running(self) -> list[int]:
        return sorted([*self.peers, *self.apaches])

    async def mode(self, sid: int) -> str:
        return await asyncio.to_thread(mode_at, self.ports[sid])

    async def leader(self) -> int:
        while True:
            for sid in self.running:
                if await self.mode(sid) == "leader":
                    return sid
            await asyncio.sleep(0.05)

    async def supervise(self) -> None:
        """Restart, once, each of Apache's members that has died of its own race, as a service manager would."""
        restarted = set()
        while True:
            await asyncio.sleep(1)
            for sid, server in list(self.apaches.items()):
                if sid not in restarted and DIED_WITHOUT_LEADER.search(server.log):
                    print(f"restarting Apache's server {sid}, which has died while it stopped following")
                    restarted.add(sid)
                    server.kill()
                    self._start_apache(sid)

    def report(self) -> str:
        """The ends of the logs, for a test that fails."""
        return "\n".join("\n".join(each.log.splitlines()[-30:]) for each in self.apaches.values())


@asynccontextmanager
async def mixed(directory: Path, layout: str, observers: str = "", **settings: str) -> AsyncIterator[Mixed]:
    made = Mixed(directory, layout, observers, **settings)
    supervising = asyncio.ensure_future(made.supervise())
    try:
        async with asyncio.timeout(PATIENCE_S):
            yield made
    except BaseException:
        print(made.report())
        raise
    finally:
        supervising.cancel()
        for peer in made.peers.values():
            await peer.stop()
        for apache in made.apaches.values():
            apache.kill()


async def tree(zk: Client) -> dict[str, tuple[corral.Znode, object]]:
    await zk.sync()
    children = {path: sorted(listing.names) async for path, listing in zk.walk("/")}
    children = {path: names for path, names in children.items() if not path.startswith("/zookeeper")}
    znodes = await asyncio.gather(*[zk.get(path) for path in children])
    return {path: (znode, children[path]) for path, znode in zip(children, znodes, strict=True)}


async def trees(them: Mixed) -> list[dict[str, tuple[corral.Znode, object]]]:
    """What each member holds, sessions of these looks aside."""
    found = []
    for sid in them.running:
        async with corral.connect(them.hosts(sid), connect_timeout=OUTSIDE_LIMIT_S) as zk:
            found.append(await tree(zk))
    return found
