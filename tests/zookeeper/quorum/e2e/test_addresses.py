"""Where members find each other: several addresses, IPv6, names whose address changes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from corral.system.host import Machine
from corral.system.net.listeners import ANY_ADDRESSES
from corral.zookeeper.quorum.ensemble import parse_ensemble
from corral.zookeeper.quorum.peer import Peer
from corral.zookeeper.server.config import from_properties
from tests.support.quorum.dynamic_files import written
from tests.support.quorum.ensembles import free_ports
from tests.support.quorum.members import Members, client, members
from tests.support.quorum.silent_port import silent_port
from tests.support.zookeeper.raw import word


def place(them: Members, hosts: Mapping[int, str]) -> None:
    """Let the members be at these hosts; several are written with ``|`` between them."""
    lines = []
    for sid, names in hosts.items():
        quorum_port, election_port = free_ports(2)
        addresses = "|".join(f"{name}:{quorum_port}:{election_port}" for name in names.split("|"))
        lines.append(f"server.{sid}={addresses}")
    them.ensemble = them.everybody = parse_ensemble("\n".join(lines))


async def loses_its_leader_and_goes_on(them: Members) -> None:
    await them.start(1, 2, 3)
    # A member that has never had a leader completes no majority.
    await them.serving()
    async with client(them.hosts()) as zk:
        await zk.create("/first")
        old = await them.leader()
        await them.stop(old)
        await zk.persist(lambda: zk.ensure("/second"))
        await them.start(old)
        while them.peers[old].server is None:
            await asyncio.sleep(0.01)
    first, *others = await them.trees()
    assert b"/second" in first
    assert others == [first, first]


async def test_members_at_ipv6_addresses(tmp_path: Path) -> None:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        pytest.skip("this machine has no IPv6 loopback")

    async with members(tmp_path) as them:
        place(them, dict.fromkeys((1, 2, 3), "[::1]"))
        await loses_its_leader_and_goes_on(them)


class DeafAtFirstAddress(Members):
    """Members of which each has two addresses, and the first is not reached, as if that network were down."""

    async def launch(self, *sids: int) -> None:
        for sid in sids:
            properties = {
                "dataDir": str(self.directory / str(sid)),
                "clientPort": str(self.ports[sid]),
                "clientPortAddress": "127.0.0.1",
                "tickTime": "100",
                "maxSessionTimeout": "60000",
                "forceSync": "no",
                "multiAddress.enabled": "true",
                "reconfigEnabled": "true",
                **self.settings,
            }
            config = from_properties(properties)
            quorum = replace(config.quorum, listens_at=self.heard_at(sid), multi_address_enabled=True)
            peer = Peer(sid, self.ensemble, replace(config, quorum=quorum), init_limit=300, sync_limit=300)
            await peer.start()
            self.peers[sid] = peer

    def heard_at(self, sid):
        return self.ensemble.members[sid].addresses[1:]


class DeafAtFirstOfName(DeafAtFirstAddress):
    """Members whose names have two addresses, of which they listen at the second."""

    def heard_at(self, sid):
        return tuple(each._replace(host=f"127.0.0.{sid}") for each in self.ensemble.members[sid].addresses)


async def test_members_with_two_addresses_of_which_one_is_down(tmp_path: Path) -> None:
    async with members(tmp_path) as them:
        deaf = DeafAtFirstAddress(tmp_path, 3)
        deaf.peers = them.peers
        place(deaf, {sid: f"127.0.0.{sid}|127.0.1.{sid}" for sid in (1, 2, 3)})
        await loses_its_leader_and_goes_on(deaf)
        async with client(deaf.hosts()) as zk:
            shown = parse_ensemble((await zk.get_config()).data.decode())
            assert shown.members == deaf.ensemble.members


async def test_a_member_waits_for_its_own_name(tmp_path, monkeypatch, caplog):
    """As in a pod that has just started; its admin words are answered meanwhile, and others elect a leader."""
    names = {"alpha": "127.0.0.1", "beta": "127.0.0.2"}
    ask = socket.getaddrinfo

    def resolve(host, *others, **options):
        if host == "gamma" and host not in names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return ask(names.get(host, host), *others, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr("corral.zookeeper.quorum.election.elector.BIND_PAUSE_S", 0.01)

    async with members(tmp_path) as them:
        place(them, {1: "alpha", 2: "beta", 3: "gamma"})
        starting = asyncio.create_task(them.start(3))
        while "the name of this server, gamma, is not found" not in caplog.text:
            await asyncio.sleep(0.01)
        await them.start(1, 2)
        async with client(them.hosts(1, 2)) as zk:
            await zk.create("/without-it")
        assert "not currently serving" in await asyncio.to_thread(word, them.ports[3], "srvr")
        assert not starting.done()
        names["gamma"] = "127.0.0.3"
        await starting
        while them.peers[3].server is None:
            await asyncio.sleep(0.01)


async def test_members_whose_names_have_an_address_that_is_silent(tmp_path, monkeypatch):
    """As names in IPv4 and IPv6 where one of the networks drops packets: the other address gets its share of time."""
    names = {name: (f"127.0.1.{sid}", f"127.0.0.{sid}") for sid, name in enumerate(("alpha", "beta", "gamma"), 1)}
    ask = socket.getaddrinfo

    def resolve(host, port, *others, **options):
        return [found for each in names.get(host, (host,)) for found in ask(each, port, *others, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)

    async with members(tmp_path) as them:
        deaf = DeafAtFirstOfName(tmp_path, 3, cnxTimeout="600")
        deaf.peers = them.peers
        place(deaf, {1: "alpha", 2: "beta", 3: "gamma"})
        with contextlib.ExitStack() as stack:
            for member in deaf.ensemble.members.values():
                (address,) = member.addresses
                for port in (address.quorum_port, address.election_port):
                    stack.enter_context(silent_port(names[address.host][0], port))
            await loses_its_leader_and_goes_on(deaf)


class LoopbackMachine(Machine):
    """Listens on loopback where a server asks for all addresses."""

    def bind(self, address, backlog):
        return super().bind(("127.0.0.1" if address[0] in ANY_ADDRESSES else address[0], address[1]), backlog)


async def test_a_member_that_names_itself_0000_is_found_by_others(tmp_path):
    """The leader's own address must reach nobody as it stands in its file; neither must it after a restart."""

    async with written(tmp_path) as them:
        for sid in (1, 2, 3):
            own = them.line(sid).replace("=127.0.0.1:", "=0.0.0.0:")
            them.write(sid, *(own if each == sid else them.line(each) for each in (1, 2, 3)))
            them.machines[sid] = LoopbackMachine()
        await them.start(1, 3)
        await them.serving(1, 3)
        await them.start(2)
        await them.serving(2)
        for sid in (1, 2, 3):
            (file,) = them.file(sid).parent.glob("zoo.cfg.dynamic.*")
            assert sorted(file.read_text().splitlines()) == [them.line(each) for each in (1, 2, 3)]
        for sid in (3, 1):
            await them.stop(sid)
            await them.start(sid)
            await them.serving(1, 2, 3)


async def test_a_member_whose_address_changes_is_found_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names = {"alpha": "127.0.0.1", "beta": "127.0.0.2", "gamma": "127.0.0.3"}
    ask = socket.getaddrinfo

    def resolve(host: Any, *others: Any, **options: Any) -> Any:
        return ask(names.get(host, host), *others, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)

    async with members(tmp_path) as them:
        place(them, {1: "alpha", 2: "beta", 3: "gamma"})
        await them.start(1, 2, 3)
        await them.serving()
        async with client(them.hosts()) as zk:
            for sid, name, address in ((3, "gamma", "127.0.0.33"), (2, "beta", "127.0.0.22")):
                await zk.persist(partial(zk.ensure, f"/before-{sid}"))
                await them.stop(sid)
                names[name] = address
                await zk.persist(partial(zk.ensure, f"/without-{sid}"))
                await them.start(sid)
                while them.peers[sid].server is None:
                    await asyncio.sleep(0.01)
            # Those two are enough only if they find each other where they have gone.
            await them.stop(1)
            await zk.persist(lambda: zk.ensure("/after"))
            assert {"before-3", "without-2", "after"} <= set(await zk.get_children("/"))
