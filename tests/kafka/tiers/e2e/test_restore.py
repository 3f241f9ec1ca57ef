"""``corral tiers restore`` succeeds only if the cluster has the stored records afterwards."""

import asyncio
import shutil
from pathlib import Path

import pytest

from tests.support.cli.recommendations import follow, message_of
from tests.support.kafka.running_broker import KafkaConnection, values_of
from tests.support.kafka.tiered_broker import RECORDS, corral, fill, tiered_broker
from tests.support.waiting import until


@pytest.mark.parametrize("is_tiered_again", [False, True])
async def test_a_topic_whose_name_is_in_use_again(tmp_path: Path, is_tiered_again: bool) -> None:
    store, properties = tmp_path / "store", tmp_path / "server.properties"
    restore = "tiers", "restore", str(properties)
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await fill(client, services)
        await until(lambda: list(store.rglob("topic.json")))
    shutil.rmtree(tmp_path / "broker")
    (folder,) = store.glob("t/*")
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        properties.write_text(
            f"zookeeper.connect=127.0.0.1:{services.coordination.port}\n"
            f"remote.log.storage.system.enable=true\nremote.log.storage.location={store.as_uri()}\n"
        )
        await (fill(client, services) if is_tiered_again else client.create_topic("t"))
        await asyncio.to_thread(follow, await corral(*restore, status=3), "tiers restore", properties, "earlier")
        assert "exists already as earlier" in await corral(*restore)
        await until(lambda: (found := services.broker.replicas.find("earlier", 0)) and found.is_leader)
        await until(lambda: services.broker.replicas.find("earlier", 0).remote_log)
        assert values_of(await client.fetch("earlier", max_wait_ms=60_000))[:2] == RECORDS[:2]

        damaged = shutil.copytree(folder, store / "u" / ("ab" * 16))
        (damaged / "topic.json").unlink()
        min(damaged.glob("0/*.log")).unlink()
        advice = message_of("kafka/tiers/leader.py", "tiers restore")
        printed = await asyncio.to_thread(follow, advice, "tiers restore", properties, status=3)
        for text in ("u: taken over", "its settings are lost", "u-0: the store has lost offsets 0 to"):
            assert text in printed
