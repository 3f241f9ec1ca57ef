"""A leader has lost its oldest files. The store has only some of their records, and the other replica is away."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from corral.kafka.protocol.messages.topics import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from tests.support.kafka.running_broker import values_of
from tests.support.kafka.tiered_broker import look_up
from tests.support.kafka.tiered_cluster import between, rounds, tiered_cluster
from tests.support.waiting import until

pytestmark = [pytest.mark.virtual_time, pytest.mark.usefixtures("store")]

KEPT = {"local_retention_ms": -2, "min_insync_replicas": 1, "unclean_leader_election_enable": "true"}


@asynccontextmanager
async def without_head(directory):
    """The store has offsets 0 and 1, and broker 1 leads with 4 to 8. Only broker 2 has the two between."""
    async with tiered_cluster(directory / "live", 2) as live:
        await live.create()
        await live.configure(**KEPT)
        await rounds()
        await live.write(3)
        await rounds()
        await live.configure(**KEPT, remote_log_copy_disable="true")
        await rounds()
        await live.write(6)
        for broker_id in (2, 1):
            await live.cluster.stop(broker_id)
        for offset in (0, 2):
            for path in live.cluster.directory.glob(f"logs-1/t-0/{offset:020}.*"):
                path.unlink()
        await live.cluster.start(1)
        leader = await live.leader()
        await until(lambda: leader.gives_up_head and leader.log.copied_end == 2)
        yield live


async def stored_offsets(live):
    contents = await (await live.leader()).remote_log.list_contents()
    return [each.first_offset for each in contents.segments]


async def test_consumers_get_what_the_store_has_and_skip_nothing(tmp_path, caplog):
    async with without_head(tmp_path) as live, await live.connect() as client:
        assert [await look_up(client, time) for time in (-2, 1)] == [(0, 0)] * 2
        for offset, end in ((0, 2), (2, 2), (4, 6)):
            fetched = await client.fetch("t", offset, max_wait_ms=500)
            assert (fetched.error_code, dict(values_of(fetched))) == (0, between(live.model, offset, end))
        assert "reassign the partition without it" in caplog.text


@pytest.mark.parametrize("returns", [True, False], ids=["returns", "removed"])
async def test_copies_wait_for_the_other_replica(tmp_path, returns):
    async with without_head(tmp_path) as live:
        await live.configure(**KEPT)
        await rounds()
        assert await stored_offsets(live) == [0]
        if returns:
            await live.cluster.start(2)
        else:
            topic = ReassignableTopic(name="t", partitions=[ReassignablePartition(replicas=[1])])
            await live.cluster.ask_controller(AlterPartitionReassignmentsRequest(topics=[topic]), 0)
            del live.model[2], live.model[3]
        await asyncio.sleep(60)
        assert await stored_offsets(live) == ([0, 2, 4, 6] if returns else [0, 4, 6])
        assert await live.read() == live.model
