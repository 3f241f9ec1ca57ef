"""Members with TLS and SASL between them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.zookeeper.program import make_peer
from corral.zookeeper.server.config import from_properties
from tests.support.quorum.members import Members

if TYPE_CHECKING:
    pass

LOGINS = """
QuorumServer {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_member="m-secret"; }};
QuorumLearner {{ org.apache.zookeeper.server.auth.DigestLoginModule required username="member" password="{}"; }};
"""
SETTINGS = {"tickTime": "200", "initLimit": "150", "syncLimit": "150"}


class ConfiguredMembers(Members):
    """Members whose configuration names the ensemble, as a file does."""

    def make(self, sid: int) -> None:
        directory = self.directory / str(sid)
        directory.mkdir(exist_ok=True)
        (directory / "myid").write_text(str(sid))
        lines = dict(line.split("=") for line in self.ensemble.to_text().splitlines())
        lines.pop("version", None)
        places = {
            "dataDir": str(directory),
            "clientPort": str(self.ports[sid]),
            "clientPortAddress": "127.0.0.1",
            "maxSessionTimeout": "60000",
        }
        self.peers[sid] = make_peer(from_properties({**places, **lines, **SETTINGS, **self.settings}))

    async def launch(self, *sids: int) -> None:
        for sid in sids:
            self.make(sid)
            await self.peers[sid].start()
