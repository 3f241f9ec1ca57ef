"""Ensembles of both kinds of server: each kind leads in turn, and nothing acknowledged is lost."""

from __future__ import annotations

import asyncio
from pathlib import Path
from random import Random

import pytest

import corral
from corral.client import Client
from tests.support.interop.mixed_ensemble import mixed, trees
from tests.support.waiting import OUTSIDE_LIMIT_S


async def write(zk: Client, random: Random, acknowledged: set[str], number: int) -> None:
    """Creates that are acknowledged, or not known to have been done."""
    for _ in range(number):
        path = f"/w/{random.getrandbits(64):x}"
        try:
            await zk.create(path, random.randbytes(random.randrange(100)))
        except (corral.ConnectionLoss, corral.NodeExistsError):
            continue
        acknowledged.add(path)


@pytest.mark.parametrize(
    ("layout", "leading"),
    [
        ("AAC", "AC"),
        ("CCA", "AC"),
        *(pytest.param(*each, marks=pytest.mark.soak) for each in (("8C8", "8"), ("CAA", "A"), ("ACC", "C"))),
    ],
)
def test_each_leads_in_turn_and_nothing_is_lost(tmp_path: Path, layout: str, leading: str) -> None:
    """With equal histories the larger of those that are there leads; a newer history goes before that."""

    async def main() -> None:
        random = Random(layout)
        acknowledged: set[str] = set()
        led = set()
        async with mixed(tmp_path, layout) as them:
            await them.start(1, 2, 3)
            async with corral.connect(them.hosts(), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
                await zk.persist(lambda: zk.ensure("/w"))
                mine = await zk.persist(lambda: zk.create("/mine-", ephemeral=True, sequential=True, protected=True))
                session = zk.session
                # Who is not there yet when the first goes cannot lead in its turn.
                for sid in (1, 2, 3):
                    while await them.mode(sid) not in ("leader", "follower"):
                        await asyncio.sleep(0.05)
                for _ in range(4):
                    leader = await them.leader()
                    led.add(them.kinds[leader])
                    writing = [asyncio.ensure_future(write(zk, random, acknowledged, 100)) for _ in range(5)]
                    await writing[0]
                    await them.stop(leader)
                    await asyncio.gather(*writing)
                    await zk.persist(lambda: zk.set("/w", b"goes on"))
                    await them.start(leader)
                    # It must be back before the next one goes.
                    while await them.mode(leader) not in ("leader", "follower"):
                        await asyncio.sleep(0.05)
                assert zk.session is session
                assert await zk.exists(mine) is not None
                first, *others = await trees(them)
                assert others == [first, first]
                assert acknowledged <= first.keys()
            assert led >= set(leading)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("layout", "observers"),
    [("AAA", "CC"), ("CCC", "A"), pytest.param("888", "C", marks=pytest.mark.soak), ("CCC", "8")],
)
def test_observers_of_the_other_kind(tmp_path: Path, layout: str, observers: str) -> None:
    """They show what is written elsewhere, take writes, and follow from one leader to the next with their clients."""

    async def main() -> None:
        async with mixed(tmp_path, layout, observers) as them:
            await them.start(1, 2, 3)
            async with corral.connect(them.hosts(1, 2, 3), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S) as zk:
                await zk.ensure("/w")
                await write(zk, Random(1), set(), 50)
                await them.start(*range(4, 4 + len(observers)))
                async with corral.connect(
                    them.hosts(4), session_timeout=30, connect_timeout=OUTSIDE_LIMIT_S
                ) as watching:
                    assert await them.mode(4) == "observer"
                    session = watching.session
                    events = asyncio.get_running_loop().create_future()
                    await watching.get_children("/w", watch=events.set_result)
                    await write(zk, Random(2), set(), 50)
                    assert (await events).kind is corral.EventKind.CHILDREN_CHANGED
                    await write(watching, Random(3), set(), 50)
                    assert len(await watching.get_children("/w")) == 150
                    leader = await them.leader()
                    await them.stop(leader)
                    await watching.persist(lambda: watching.set("/w", b"goes on"))
                    assert watching.session is session
                    await them.start(leader)
                first, *others = await trees(them)
                assert others == [first] * (2 + len(observers))

    asyncio.run(main())
