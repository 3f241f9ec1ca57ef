"""Logins with Kerberos: clients at a server, and the members of an ensemble at each other."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

import corral
from corral.testing import Server
from tests.support import kdc
from tests.support.quorum.ensembles import free_ports
from tests.support.quorum.secured_members import ConfiguredMembers
from tests.support.zookeeper.kerberos import section

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not kdc.is_installed(), reason="run tools/peers.sh first: the KDC is missing"),
]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[kdc.Kdc]:
    with kdc.running_kdc(tmp_path_factory.mktemp("kdc"), next(iter(free_ports(1)))) as made:
        yield made


def test_clients(running: kdc.Kdc, tmp_path: Path) -> None:
    service, alice = running.keytab("zookeeper/localhost"), running.keytab("alice")
    jaas = tmp_path / "jaas.conf"
    jaas.write_text(section("Server", "zookeeper/localhost", service) + section("Client", "alice", alice))
    settings = {
        "java.security.auth.login.config": str(jaas),
        "sessionRequireClientSASLAuth": "true",
        "kerberos.removeRealmFromPrincipal": "true",
    }

    async def main(port: int) -> None:
        address = f"localhost:{port}"
        for own in ({"login": corral.KerberosLogin("alice", alice)}, {"properties": settings}):
            async with corral.connect(address, **own) as zk:
                assert ("sasl", "alice") in [tuple(each) for each in await zk.who_am_i()]
        with pytest.raises(corral.AuthFailedError, match="the keys of bob cannot be used"):
            await corral.connect(address, login=corral.KerberosLogin("bob", alice)).start()
        with pytest.raises(corral.AuthFailedError, match="refuses the name or the password"):
            await corral.connect(address, login=corral.Login("alice", "guessed")).start()

    with Server(properties=settings) as server:
        asyncio.run(main(server.port))


async def test_members(running: kdc.Kdc, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    member, mallory = running.keytab("zkquorum/127.0.0.1"), running.keytab("mallory")

    def settings(principal: str, keytab: Path) -> dict[str, str]:
        jaas = tmp_path / f"{keytab.stem}.conf"
        own = section("QuorumLearner", principal, keytab)
        jaas.write_text(section("QuorumServer", "zkquorum/127.0.0.1", member) + own)
        return {
            "java.security.auth.login.config": str(jaas),
            "quorum.auth.enableSasl": "true",
            "quorum.auth.learnerRequireSasl": "true",
            "quorum.auth.serverRequireSasl": "true",
            "quorum.auth.kerberos.servicePrincipal": "zkquorum/_HOST",
        }

    them = ConfiguredMembers(tmp_path, 3)
    try:
        async with asyncio.timeout(60):
            them.settings = settings("zkquorum/127.0.0.1", member)
            await them.start(1, 2)
            await them.serving()
            them.settings = settings("mallory", mallory)
            await them.start(3)
            while "mallory@CORRAL.TEST is not a member's principal" not in caplog.text:
                await asyncio.sleep(0.02)
            assert them.peers[3].server is None
    finally:
        await them.stop(*them.peers)
