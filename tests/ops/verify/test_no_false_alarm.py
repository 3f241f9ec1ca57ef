"""``cluster verify`` runs again and again while logs change in all legitimate ways, and brokers are killed.

CORRAL_VERIFY_SEEDS gives more seeds on virtual time. CORRAL_VERIFY_MINUTES is the length of the run on real processes.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections import Counter
from pathlib import Path

import pytest

from corral.client import connect
from corral.kafka.client.properties import ClientProperties
from corral.ops.verify.meter import Meter
from corral.ops.verify.run import verify_cluster
from corral.testing import Cluster
from tests.support.kafka.churn import BROKER_SETTINGS, TOPICS, churn
from tests.support.kafka.tiered_cluster import tiered_cluster
from tests.support.waiting import PATIENT_BROKERS

MINUTES = float(os.environ.get("CORRAL_VERIFY_MINUTES", "0.5"))


async def kill_brokers(cluster: Cluster, rng: random.Random, end_s: float) -> None:
    while time.monotonic() < end_s:
        await asyncio.sleep(rng.uniform(5, 12))
        broker = rng.choice(cluster.brokers)
        await asyncio.to_thread(rng.choice([cluster.kill, cluster.stop]), broker)
        await asyncio.sleep(rng.uniform(0, 3))
        await asyncio.to_thread(cluster.restart, broker)
        await asyncio.to_thread(cluster.wait_until_in_sync)


async def verify_under_churn(cluster: Cluster, seed: int, seconds: float) -> Counter[str]:
    rng, verdicts = random.Random(seed), Counter[str]()
    access = ClientProperties(bootstrap_servers=cluster.address), connect(cluster.metadata_address).settings
    async with churn(cluster.address, rng):
        faults = asyncio.create_task(kill_brokers(cluster, rng, time.monotonic() + seconds))
        try:
            while not faults.done():
                await asyncio.sleep(rng.uniform(0, 2))
                # A slow run is overtaken by cleaners and by retention.
                result = await verify_cluster(*access, Meter(rng.choice([None, None, 30_000])))
                rows = [*result["partitions"], result["ensemble"]]
                assert not [row for row in rows if row["verdict"] == "differs"]
                verdicts.update(row["verdict"] for row in rows)
        finally:
            await faults
        result = await verify_cluster(*access, Meter())
    assert result["verdict"] == "equal", result
    assert {row["topic"] for row in result["partitions"] if row["end"]} >= {*TOPICS, "__transaction_state"}
    assert verdicts["equal"] > 3 * verdicts["not compared"]
    return verdicts


@pytest.mark.slow
@pytest.mark.virtual_time
@pytest.mark.parametrize("seed", range(int(os.environ.get("CORRAL_VERIFY_SEEDS", "1"))))
async def test_on_virtual_time(seed: int) -> None:
    with Cluster(4, kraft=seed % 2 == 0, properties=BROKER_SETTINGS) as cluster:
        await verify_under_churn(cluster, seed, 35)


@pytest.mark.soak
@pytest.mark.timeout(MINUTES * 60 + 300)
async def test_on_real_processes() -> None:
    seed = int(os.environ.get("CORRAL_WORLD_SEED", "0"))
    async with Cluster(4, in_process=False, kraft=True, properties=BROKER_SETTINGS | PATIENT_BROKERS) as cluster:
        print(f"verdicts in {MINUTES:g} minutes: {dict(await verify_under_churn(cluster, seed, MINUTES * 60))}")


@pytest.mark.slow
@pytest.mark.virtual_time
async def test_a_tiered_topic_is_read_from_its_start_and_from_the_store_once(tmp_path: Path) -> None:
    async with tiered_cluster(tmp_path / "cluster", 3) as tiers:
        await tiers.create()
        await tiers.offload(30)
        await tiers.trim(3)
        await tiers.restart()
        await tiers.offload(6)
        await asyncio.sleep(10)
        meter = Meter()
        address = ",".join(f"127.0.0.1:{port}" for port in tiers.cluster.ports.values())
        result = await verify_cluster(ClientProperties(bootstrap_servers=address), None, meter, ["t"])
    (row,) = result["partitions"]
    assert (row["verdict"], row["start"], row["end"], len(row["replicas"])) == ("equal", 3, 36, 3), row
    assert 33 * 400 < meter.bytes < 2 * 33 * 400
