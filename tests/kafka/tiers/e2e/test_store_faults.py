"""A store that refuses requests, loses responses and objects, or is full."""

import time
from random import Random

import pytest

from corral.kafka.admin.cluster import describe_cluster
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.properties import ClientProperties
from corral.kafka.tiers.downloads import PieceFile
from corral.kafka.tiers.heartbeat import SILENT_PERIODS
from corral.kafka.tiers.marker import MARKER, write_marker
from corral.ops.doctor.tiers import check_store_access
from corral.system.disk.filesystem import FileSystem
from tests.support.kafka.faulty_store import PARTLY_DONE, REFUSED, RESPONSE_LOST
from tests.support.kafka.running_broker import values_of
from tests.support.kafka.tiered_broker import look_up
from tests.support.kafka.tiered_cluster import RECORD_BYTES, between, rounds, tiered_cluster
from tests.support.waiting import until

pytestmark = pytest.mark.virtual_time

ALL = "put create get size list delete"
WRITTEN = (".log", ".snapshot", ".json", ".start", "topic.json", "/owner/", "corral+", "")
FAULTS = [
    *(("put create", part, how) for part in WRITTEN for how in (REFUSED, RESPONSE_LOST)),
    ("put", ".log", PARTLY_DONE),
    *(("get", part, how) for part in (".log", ".json", "/owner/", "corral+") for how in (REFUSED, PARTLY_DONE)),
    *(("delete", "", how) for how in (REFUSED, RESPONSE_LOST, PARTLY_DONE)),
    *(("list", part, REFUSED) for part in ("/0/", "/owner/")),
    ("size", "", REFUSED),
    (ALL, "", REFUSED),
]
SEEDS_PER_TURN = 8
"""This many consecutive seeds have each fault once."""
KEPT = 8
"""Records that retention must keep."""


class Run:
    """Random steps of a cluster. Records from ``kept`` on must be there; earlier ones may have expired."""

    def __init__(self, cluster, rng):
        self.cluster, self.rng, self.kept = cluster, rng, 0

    async def steps(self):
        for step in self.rng.sample([self.write, self.write, self.trim, self.expire, self.restart, self.check], 6):
            await step()
            await rounds(self.rng.choice([0, 0.01, 1]))

    async def write(self):
        await self.cluster.write(self.rng.randint(3, 9))

    async def trim(self):
        await self.cluster.trim(min(self.cluster.model) + self.rng.randint(1, 2))

    async def expire(self):
        await self.cluster.configure(retention_bytes=KEPT * (RECORD_BYTES + 80))
        await rounds(1)
        await self.cluster.configure()
        await rounds(0.1)
        self.kept = max(self.kept, max(self.cluster.model) + 1 - KEPT)

    async def restart(self):
        await self.cluster.restart(kills=self.rng.random() < 0.5)

    async def check(self):
        records, model = await self.cluster.read(), self.cluster.model
        assert records is None or between(model, self.kept).items() <= records.items() <= model.items()
        return records


@pytest.mark.parametrize(
    "seed",
    [0, *(pytest.param(seed, marks=[pytest.mark.slow] + [pytest.mark.soak] * (seed >= 8)) for seed in range(1, 80))],
)
async def test_each_request_fails_in_turn(tmp_path, store, seed):
    rng = Random(seed)
    async with tiered_cluster(tmp_path / "a", rng.randint(1, 2)) as first, tiered_cluster(tmp_path / "b") as second:
        await first.create()
        await first.offload(15)
        assert await second.restore()
        second.model = between(first.model, 0, 14)
        await second.write(5)
        owner, reader = Run(first, rng), Run(second, rng)
        reader.kept = 14
        for fault in FAULTS[seed % SEEDS_PER_TURN :: SEEDS_PER_TURN]:
            store.fail(*fault)
            failures = store.failures
            # Every step is taken, and then more until the fault has struck.
            for _ in range(10):
                await owner.steps()
                if store.failures > failures:
                    break
            assert store.failures > failures, fault
            await reader.write()
            await rng.choice([reader.trim, reader.expire, reader.restart])()
            await reader.check()
            store.fail()
            await first.offload(5)
            # After a kill and an outage, a broker first listens for heartbeats.
            await rounds(SILENT_PERIODS + 2)
            for run in (owner, reader):
                # What is gone never comes back.
                run.cluster.model = await run.check()
                assert run.cluster.model, fault
            assert not await first.problems(), fault
            descriptions = [name for name in store.names("/0/") if name.endswith(".json")]
            for name in descriptions:
                assert int(name.split("-")[1]) > min((second if "-g" in name else first).model), fault
        await second.delete()
        await first.trim(owner.kept)
        assert await second.restore(take_over=True), second.messages
        second.model = between(first.model, 0, (await first.leader()).log.start_offset)
        await owner.steps()
        await second.offload(5)
        assert await second.read() == second.model
        store.fail(*rng.choice(FAULTS))
        await second.delete()
        await rounds(1)
        await second.cluster.kill(1, session_ends=True)
        await first.delete()
        store.fail()
        await second.cluster.start(1)
        await until(lambda: not store.names("t/"))


@pytest.mark.parametrize("brokers", [1, 2])
async def test_a_trim_of_local_records_survives_a_kill(tmp_path, store, brokers):
    async with tiered_cluster(tmp_path / "a", brokers) as cluster:
        await cluster.create()
        await cluster.write(2)
        await cluster.trim(1)
        for broker_id in range(1, brokers + 1):
            await cluster.cluster.kill(broker_id, session_ends=True)
        for broker_id in range(brokers, 0, -1):
            await cluster.cluster.start(broker_id)
            assert cluster.cluster.brokers[broker_id].logs.find("t", 0).start_offset == 1


async def test_a_full_store_is_emptied_and_one_that_cannot_delete_gets_copies(tmp_path, store):
    async with tiered_cluster(tmp_path / "a") as cluster:
        await cluster.create()
        await cluster.offload(21)
        store.fail("put create")
        await cluster.write(2)
        await cluster.restart(kills=True)
        await cluster.trim(4)
        await until(lambda: len(store.names(".log")) == 8)
        await cluster.configure(retention_bytes=4000)
        await until(lambda: len(store.names(".log")) == 3)
        await cluster.configure()
        store.fault = lambda kind, name: REFUSED if kind == "delete" or (kind == "put" and ".json" in name) else None
        await rounds(10)
        assert len(store.names(".log")) == 4
        store.fail("delete")
        await cluster.restart()
        await cluster.offload(4)
        assert await cluster.read() == between(cluster.model, 14)
        store.fail()
        await until(lambda: len(store.names(".log")) == 6)


async def test_a_lifecycle_rule_and_lost_segments(tmp_path, store):
    async with tiered_cluster(tmp_path / "a", remote_log_manager_task_interval_ms=200) as cluster:
        await cluster.create()
        await cluster.offload(11)
        small = [name for name in store.names() if "-t" not in name]
        now_ms = time.time() * 1000
        await until(lambda: all(store.content[name][1] > now_ms for name in small))
        for part in (MARKER, "topic.json", "/owner/", ".start"):
            store.lose(part)
        await rounds()
        assert set(small) <= set(store.content)

        store.lose(f"/{0:020d}-")
        await cluster.restart()
        await rounds(2)
        assert await cluster.read() is None
        assert "lost offsets 0 to 1" in await cluster.problems()
        async with tiered_cluster(tmp_path / "b") as second:
            assert not await second.restore()
        # Accepting a loss deletes nothing: the objects may turn up again.
        saved = dict(store.content)
        store.lose(f"/{6:020d}-")
        write_marker(store)
        await rounds(2)
        assert list(await cluster.read()) == [2, 3, 4, 5, 8, 9, 10]
        store.content = saved
        await rounds(2)
        assert await cluster.read() == between(cluster.model, 2)


async def test_local_records_need_no_store_and_the_doctor_names_the_outage(tmp_path, store):
    async with tiered_cluster(tmp_path / "a") as cluster:
        store.fail(ALL)
        await cluster.create()
        await cluster.write(10)
        assert await cluster.read() == cluster.model
        async with await cluster.connect() as connection:
            assert await look_up(connection, 1) == (0, 0)
        properties = ClientProperties(bootstrap_servers=f"127.0.0.1:{cluster.cluster.ports[1]}")
        async with KafkaClient(properties) as client:
            state = await describe_cluster(client)
        for is_down in (True, False):
            await rounds()
            assert ("cannot use the store" in await cluster.problems()) == is_down
            assert len(await check_store_access(properties, state)) == is_down
            store.fail()


async def test_new_records_at_deleted_offsets_stay_after_an_unclean_election(tmp_path, store):
    async with tiered_cluster(tmp_path / "a", 2, unclean_leader_election_enable="true") as cluster:
        await cluster.create()
        await cluster.offload(5)
        leader = (await cluster.leader()).leader
        await cluster.cluster.stop(3 - leader)
        await cluster.offload(10)
        await cluster.trim(12)
        await cluster.cluster.kill(leader, session_ends=True)
        await cluster.cluster.start(3 - leader)
        cluster.model = {}
        await cluster.offload(14)
        await rounds()
        await cluster.restart()
        assert min(cluster.model) == 5
        assert await cluster.read() == cluster.model


async def test_tiering_is_switched_off_and_on_while_deletions_fail(tmp_path, store):
    async with tiered_cluster(tmp_path / "a", 2) as cluster:
        await cluster.create()
        await cluster.offload(7)
        store.fail("delete", how=PARTLY_DONE)
        await cluster.configure(remote_storage_enable="false", remote_log_delete_on_disable="true")
        await rounds(1)
        await cluster.configure()
        await cluster.write(6)
        await rounds()
        store.fail()
        await cluster.offload()
        assert await cluster.read() == between(cluster.model, 6)
        assert len(store.names(".log")) == 3


async def test_many_partitions_are_restored_and_read_through_a_small_cache(tmp_path, store):
    async with tiered_cluster(tmp_path / "a") as first:
        await first.create(partitions=8)
        # Partition 0 has no segment.
        for index in range(1, 7):
            await first.offload(5, index)
    async with tiered_cluster(tmp_path / "b", remote_log_index_file_cache_total_size_bytes=4000) as second:
        assert await second.restore()
        assert "t: restored, partitions: 8" in second.messages
        await rounds(1)
        offsets = dict.fromkeys(range(1, 7), 0)
        async with await second.connect() as client:
            for index in [*offsets] * 20:
                fetched = await client.fetch("t", offsets[index], partition=index, partition_max_bytes=1)
                assert not fetched.error_code
                await rounds(0.001)
                offsets[index] += len(values_of(fetched))
        assert set(offsets.values()) == {4}
        assert [store.reads[name] for name in store.names(".log")] == [1] * 12


@pytest.mark.usefixtures("store")
async def test_the_cache_leaves_the_disk_to_the_logs(tmp_path, monkeypatch):
    open_bytes, left_by_logs = [0], 12_000

    class CountedPiece(PieceFile):
        def __init__(self, directory, data):
            super().__init__(directory, data)
            open_bytes.append(open_bytes[-1] + self.size)

        def __del__(self):
            super().__del__()
            open_bytes.append(open_bytes[-1] - self.size)

    async with tiered_cluster(tmp_path / "a", log_dir_reserve_bytes=0) as cluster:
        await cluster.create()
        await cluster.offload(31)
        monkeypatch.setattr("corral.kafka.tiers.downloads.PieceFile", CountedPiece)
        monkeypatch.setattr(FileSystem, "space", lambda *_: (left_by_logs - open_bytes[-1], 100_000))
        assert await cluster.read() == cluster.model
        assert 0 < open_bytes[-1] <= max(open_bytes) < left_by_logs / 2
        left_by_logs = 2 * open_bytes[1]
        await until(lambda: not open_bytes[-1])
        del open_bytes[:-1]
        assert await cluster.read() == cluster.model
        assert max(open_bytes) == open_bytes[1], "one piece at a time"
        left_by_logs = open_bytes[1]
        assert await cluster.read() is None
