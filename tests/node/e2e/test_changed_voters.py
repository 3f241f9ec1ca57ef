"""Files with other voters than the directories have, and volumes in the wrong place."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from corral.kafka.controller.member import IdentityError
from corral.system.errors import StorageError
from tests.support.kafka.kraft_logs import CLUSTER_ID, VERSION, file_contents, write_identity, write_snapshot
from tests.support.nodes import Nodes
from tests.support.waiting import until


def set_voters(nodes: Nodes, *ids: int) -> None:
    for node_id in ids:
        nodes.write(node_id, nodes.voters(*ids), f"cluster.id={CLUSTER_ID}")


async def begin(nodes: Nodes, *ids: int) -> None:
    set_voters(nodes, *ids)
    await nodes.start(*ids)
    await nodes.running[ids[0]].quorum.zookeeper.ensure("/brokers/known/7")
    await until_whole(nodes, *ids)


async def until_whole(nodes: Nodes, *ids: int) -> None:
    """Wait until exactly these are the voters, and each has the first cluster's metadata."""
    await nodes.until_served(*ids)
    await until(lambda: all(b"/brokers/known/7" in nodes.running[n].peer.history.tree.nodes for n in ids))
    await until(lambda: all(nodes.running[n].member.status().voters.keys() == set(ids) for n in ids))


async def until_warned(nodes: Nodes, *ids: int) -> None:
    """Wait until empty controllers know that their cluster has run."""
    await until(lambda: all((member := nodes.running[n].member) and member.status().knows_history for n in ids))


async def is_refused(nodes: Nodes, node_id: int, reason: str) -> None:
    before = file_contents(nodes.data(node_id))
    with pytest.raises((StorageError, IdentityError), match=reason):
        await nodes.start(node_id)
    await nodes.stop(node_id)
    assert file_contents(nodes.data(node_id)) == before


async def test_other_static_voters_are_refused_and_dynamic_ones_are_the_way(tmp_path: Path) -> None:
    async with Nodes(tmp_path, range(1, 6)) as nodes:
        await begin(nodes, 1, 2, 3)
        await nodes.stop(1, 2, 3)
        for ids in ((1,), (1, 2), (1, 2, 4), (1, 2, 3, 4, 5)):
            set_voters(nodes, *ids)
            await is_refused(nodes, 1, "replace the key by controller.quorum.bootstrap.servers")

        set_voters(nodes, 1, 4, 5)
        before = file_contents(nodes.data(1))
        await nodes.start(1, waits=False)
        await until_warned(nodes, 1)
        await nodes.start(4, 5, waits=False)
        await until_warned(nodes, 4, 5)
        assert all(node.member.status().leader_id is None for node in nodes.running.values())
        await nodes.stop(4, 5, 1)
        assert file_contents(nodes.data(1)) == before

        for node_id in (1, 2, 3, 4):
            nodes.write(node_id, nodes.bootstrap(1, 2, 3))
        await nodes.start(1, 2, 3, 4)
        await nodes.until_served(4)
        await nodes.running[1].quorum.add_voter(4, nodes.config(4).node.own_address)
        await nodes.running[1].quorum.remove_voter(3)
        await until_whole(nodes, 1, 2, 4)


@pytest.mark.parametrize("is_restarted_first", [True, False])
async def test_a_single_static_voter_gets_others(tmp_path: Path, is_restarted_first: bool) -> None:
    async with Nodes(tmp_path, (1, 2, 3)) as nodes:
        await begin(nodes, 1)
        set_voters(nodes, 1, 2, 3)
        for node_id in (1, 2, 3) if is_restarted_first else (3, 2, 1):
            await nodes.stop(*nodes.running.keys() & {node_id})
            await nodes.start(node_id, waits=False)
            await until_warned(nodes, node_id)
        await until_whole(nodes, 1, 2, 3)
        await nodes.stop(1)
        set_voters(nodes, 1)
        await is_refused(nodes, 1, "belongs to the voters")


async def test_a_longer_list_without_a_leader_can_be_taken_back(tmp_path: Path) -> None:
    async with Nodes(tmp_path, (1, 2, 3)) as nodes:
        await begin(nodes, 1)
        await nodes.stop(1)
        set_voters(nodes, 1, 2, 3)
        await nodes.start(1, waits=False)
        await until(lambda: nodes.running[1].peer)
        await nodes.stop(1)
        set_voters(nodes, 1)
        await nodes.start(1)
        await until_whole(nodes, 1)


async def test_wrong_volumes_are_refused_and_new_ones_rejoin(tmp_path: Path) -> None:
    async with Nodes(tmp_path, (1, 2, 3)) as nodes:
        nodes.write(1, nodes.voters(1), "cluster.id=other")
        await nodes.start(1)
        await nodes.stop(1)
        foreign = nodes.data(1).rename(tmp_path / "foreign")
        await begin(nodes, 1, 2, 3)
        await nodes.lose_disk(1)
        await until(lambda: all(nodes.running[n].peer.leader in (2, 3) for n in (2, 3)))
        for volume, reason in ((foreign, "belongs to cluster other"), (nodes.data(2), "belongs to node 2")):
            shutil.copytree(volume, nodes.data(1))
            await is_refused(nodes, 1, reason)
            shutil.rmtree(nodes.data(1))
        await nodes.start(1)
        await until_whole(nodes, 1, 2, 3)

        await nodes.lose_disk(1)
        await nodes.stop(2, 3)
        write_identity(nodes.data(1), 1)
        write_snapshot(nodes.data(1), [VERSION], 0, epoch=0)
        await nodes.start(1, 2, 3)
        await until_whole(nodes, 1, 2, 3)
