"""Files about members: each kind of server goes on from those that the other has written."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

import corral
from corral.zookeeper.quorum.ensemble import parse_ensemble
from tests.support.interop.dynamic_files import both_kinds
from tests.support.quorum.dynamic_files import only
from tests.support.quorum.voters import voters
from tests.support.waiting import OUTSIDE_LIMIT_S


def version_of(changed: corral.Znode) -> int:
    return parse_ensemble(changed.data.decode()).version


@pytest.mark.parametrize(("first", "then"), [pytest.param("C", "A", marks=pytest.mark.soak), ("A", "C")])
def test_each_kind_goes_on_from_the_files_of_the_other(tmp_path: Path, first: str, then: str) -> None:
    async def main() -> None:
        async with both_kinds(tmp_path, first * 3) as them:
            only(them, 1, 2)
            await them.start(1, 2)
            async with corral.connect(them.hosts(), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
                await zk.persist(lambda: zk.ensure("/w"))
                await them.start(3)
                await them.take_part(3)
                version = version_of(await zk.reconfig(joining=[them.line(3)]))
                await them.written_down(version, 1, 2, 3)
                for sid in (1, 2, 3):
                    await them.stop(sid)
                    them.kinds[sid] = then
                    await them.start(sid)
                    await them.take_part(sid)
                assert await voters(zk) == {1, 2, 3}
                # All of them at once: nobody could tell the others.
                await them.stop(1, 2, 3)
                await them.start(1, 2, 3)
                await them.take_part(1, 2, 3)
                gone = await them.follower()
                left = sorted({1, 2, 3} - {gone})
                version = version_of(await zk.persist(partial(leave, zk, gone)))
                await them.written_down(version, *left)
                await them.stop(1, 2, 3)
                for sid in left:
                    them.kinds[sid] = first
                await them.start(*left)
                await them.take_part(*left)
                assert await voters(zk) == set(left)
                assert await zk.exists("/w") is not None

    async def leave(zk: corral.Client, gone: int) -> corral.Znode:
        if gone in await voters(zk):
            return await zk.reconfig(leaving=[str(gone)])
        return await zk.get_config()

    asyncio.run(main())


@pytest.mark.parametrize("layout", ["CAC", "ACA"])
def test_a_member_moves_among_members_of_the_other_kind(tmp_path: Path, layout: str) -> None:
    """Role, ports for clients and ports for members change, at either kind's."""

    async def main() -> None:
        async with both_kinds(tmp_path, layout) as them:
            await them.start(1, 2, 3)
            await them.take_part(1, 2, 3)
            for sid in (1, 2, 3):
                before = them.ports[sid]
                async with corral.connect(them.hosts(), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
                    line = them.move(sid)
                    await zk.persist(partial(change, zk, line))
                await them.take_part(sid)
                async with corral.connect(them.hosts(sid), connect_timeout=OUTSIDE_LIMIT_S) as zk:
                    assert line in (await zk.get_config()).data.decode()
                with pytest.raises(ConnectionRefusedError):
                    await asyncio.open_connection("127.0.0.1", before)
            await them.take_part(1, 2, 3)
            async with corral.connect(them.hosts(), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
                follower = await them.follower()
                for role, mode in (("observer", "observer"), ("participant", "follower")):
                    await zk.persist(partial(change, zk, them.line(follower, role)))
                    while await them.mode(follower) != mode:
                        await asyncio.sleep(0.05)
                assert await voters(zk) == {1, 2, 3}

    async def change(zk: corral.Client, line: str) -> None:
        while line not in (await zk.get_config()).data.decode():
            try:
                await zk.reconfig(joining=[line])
            except corral.NewConfigNoQuorumError:
                # After the leader has moved, Apache's member may call itself a follower and yet be about to reconnect.
                await asyncio.sleep(0.05)
            else:
                return

    asyncio.run(main())
