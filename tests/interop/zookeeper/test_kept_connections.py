"""Curator's LeaderLatch through changes of the ensemble's leader, and handovers beside Apache's servers."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager

import pytest

import corral
from corral.ops.cluster.leadership import move_leader
from tests.support.interop.java_programs import compiled
from tests.support.interop.mixed_ensemble import mixed, trees
from tests.support.interop.peers import CURATOR_JARS
from tests.support.quorum.members import client


@asynccontextmanager
async def latch(address):
    """A function that returns how often the holder has lost the latch."""
    command = await asyncio.to_thread(compiled, "LatchHolder", CURATOR_JARS)
    process = await asyncio.create_subprocess_exec(*command, address, stdin=PIPE, stdout=PIPE)

    async def losses():
        process.stdin.write(b"\n")
        return int(await process.stdout.readline())

    try:
        assert await losses() == 0
        yield losses
    finally:
        process.kill()
        await process.communicate()


async def join(them, *sids):
    await them.start(*sids)
    for sid in them.running:
        while await them.mode(sid) == "down":
            await asyncio.sleep(0.05)


async def test_the_latch_survives_a_kill_and_a_stop(tmp_path):
    async with mixed(tmp_path, "CCC", maxSessionTimeout="120000") as them:
        await join(them, 1, 2, 3)
        async with latch(them.hosts(1)) as losses, client(them.hosts(1)) as zk:
            for is_killed in (True, False):
                assert await move_leader(zk, 3, 60) == 3
                if is_killed:
                    them.peers[3].server.crash()
                await them.stop(3)
                assert await losses() == 0
                await join(them, 3)
            assert await losses() == 0


async def test_apaches_servers_lose_it(tmp_path):
    async with mixed(tmp_path, "AAA", maxSessionTimeout="120000") as them:
        await join(them, 1, 2, 3)
        leader = await them.leader()
        async with latch(them.hosts(leader % 3 + 1)) as losses:
            await them.stop(leader)
            while not await losses():
                await asyncio.sleep(0.05)


async def test_apaches_voter_follows_a_handover(tmp_path):
    async with mixed(tmp_path, "CCA") as them:
        await join(them, 1, 2)
        await join(them, 3)
        async with client(them.hosts(3)) as there, client(them.hosts(1)) as zk:
            await there.create("/mine", ephemeral=True)
            states = []
            zk.on_state(states.append)
            target = 3 - await them.leader()
            assert await move_leader(zk, target, 60) == target
            await there.persist(lambda: there.set("/mine", b"goes on"))
            with pytest.raises(corral.BadArgumentsError, match="must support handovers"):
                await move_leader(zk, 3, 60)
            assert states == []
            first, *others = await trees(them)
            assert others == [first, first]
