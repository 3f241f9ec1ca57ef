"""Ensembles of Apache's and Corral's servers that start from the same configuration files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from tests.support.interop.peers import ApacheServer, mode_at
from tests.support.quorum.dynamic_files import WrittenMembers
from tests.support.waiting import OUTSIDE_LIMIT_S

PATIENCE_S = 2 * OUTSIDE_LIMIT_S
SETTINGS = {
    "tickTime": "200",
    "maxSessionTimeout": "60000",
    "admin.enableServer": "false",
    "4lw.commands.whitelist": "*",
}


class ApacheFromFile(ApacheServer):
    """Apache's server on a configuration that is there already."""

    def __init__(self, path: Path, port: int) -> None:
        super().__init__(path.parent / "data", port=port)
        self.config_path = path
        self.log_path = path.with_name("apache.log")

    def write_config(self) -> None:
        """It is there."""


class BothKinds(WrittenMembers):
    """Members of the kinds that ``layout`` names: ``C`` Corral's, ``A`` Apache's."""

    def __init__(self, directory: Path, layout: str, **settings: str) -> None:
        super().__init__(directory, len(layout), 0, **{**SETTINGS, **settings})
        self.kinds = dict(enumerate(layout, 1))
        self.apaches: dict[int, ApacheFromFile] = {}

    async def launch(self, *sids: int) -> None:
        for sid in sids:
            if self.kinds[sid] == "C":
                await super().launch(sid)
            else:
                self.write_once(sid)
                self.apaches[sid] = apache = ApacheFromFile(self.file(sid), self.ports[sid])
                apache.begin()

    async def stop(self, *sids: int) -> None:
        for sid in sids:
            if sid in self.peers:
                await super().stop(sid)
            else:
                self.apaches.pop(sid).kill()

    async def mode(self, sid: int) -> str:
        return await asyncio.to_thread(mode_at, self.ports[sid])

    async def follower(self) -> int:
        """One that follows."""
        while True:
            for sid in self.ports:
                if await self.mode(sid) == "follower":
                    return sid

    async def take_part(self, *sids: int) -> None:
        for sid in sids:
            while await self.mode(sid) not in ("leader", "follower"):
                await asyncio.sleep(0.05)

    async def written_down(self, version: int, *sids: int) -> None:
        """Until the files of these tell of a version."""
        for sid in sids:
            while f"zoo.cfg.dynamic.{version:x}" not in self.file(sid).read_text():
                await asyncio.sleep(0.05)

    def report(self) -> str:
        return "\n".join("\n".join(each.log.splitlines()[-30:]) for each in self.apaches.values())


@asynccontextmanager
async def both_kinds(directory: Path, layout: str, **settings: str) -> AsyncIterator[BothKinds]:
    made = BothKinds(directory, layout, **settings)
    try:
        async with asyncio.timeout(PATIENCE_S):
            yield made
    except BaseException:
        print(made.report())
        raise
    finally:
        for peer in made.peers.values():
            await peer.stop()
        for apache in made.apaches.values():
            apache.kill()
