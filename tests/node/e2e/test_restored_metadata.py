"""The only controller comes back with an old copy of its disk."""

from __future__ import annotations

import asyncio
import shutil
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.kafka.protocol.messages.topics import CreatableTopic, CreateTopicsRequest
from tests.support.kafka.running_broker import KafkaConnection, values_of
from tests.support.nodes import Nodes
from tests.support.waiting import until


async def leader(nodes: Nodes, *isr: int) -> KafkaConnection:
    def find() -> int | None:
        replicas = {n: nodes.running[n].broker.replicas.find("t", 0) for n in isr}
        return next((n for n, each in replicas.items() if each and each.is_leader and set(each.isr) == set(isr)), None)

    await until(find)
    return await KafkaConnection.open(nodes.running[find()])


async def outdate_a_copy(nodes: Nodes) -> None:
    """The copy has brokers 2 and 3 in the ISR. Then 2 stops, and 3 takes a second record."""
    nodes.write(1, nodes.voters(1))
    for node_id in (2, 3):
        nodes.write(node_id, nodes.voters(1), "log.retention.ms=-1", "broker.session.timeout.ms=3000", roles="broker")
    await nodes.start(1, 3)
    await nodes.start(2)
    async with await KafkaConnection.open(nodes.running[3]) as client:
        topic = CreatableTopic(name="t", num_partitions=1, replication_factor=2)
        await client.ask(CreateTopicsRequest(topics=[topic], timeout_ms=60_000), 4)
    async with await leader(nodes, 2, 3) as client:
        assert (await client.produce("t", b"a")).error_code == 0
    shutil.copytree(nodes.data(1), nodes.directory / "copy")
    counter = partial(nodes.running[1].member._read, "/brokers/generations/3/counter")
    copied = counter()
    await nodes.stop(2)
    await until(lambda: counter() != copied)
    async with await leader(nodes, 3) as client:
        assert (await client.produce("t", b"b")).error_code == 0


async def restore(nodes: Nodes) -> None:
    await nodes.lose_disk(1)
    (nodes.directory / "copy").rename(nodes.data(1))
    await nodes.start(1)


@pytest.mark.virtual_time
@pytest.mark.parametrize("procedure", ["none", "recover", "running"])
def test_a_replica_of_the_restored_isr_does_not_lead_without_the_newer_records(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, procedure: str
) -> None:
    async def scenario() -> None:
        async with Nodes(tmp_path, (1, 2, 3)) as nodes:
            await outdate_a_copy(nodes)
            if procedure != "running":
                await nodes.stop(3)
            await restore(nodes)
            for node_id in (2, 3) if procedure == "recover" else ():
                result = await asyncio.to_thread(CliRunner().invoke, corral, ["recover", str(nodes.path(node_id))])
                assert result.exit_code == 0, result.output
            if procedure == "running":
                await until(nodes.running[3].stopped.is_set)
                assert "has gone back to an older state" in str(nodes.running[3].failed)
                await nodes.stop(3)
            await nodes.start(2)
            metadata = nodes.running[2].broker.metadata
            await until(lambda: metadata.leader("t", 0) == 2 or "Waiting for broker 3" in caplog.text)
            await nodes.start(3)
            async with await leader(nodes, 2, 3) as client:
                assert (await client.produce("t", b"c")).error_code == 0
                assert values_of(await client.fetch("t", 0)) == [(0, b"a"), (1, b"b"), (2, b"c")]
            assert "metadata is older than the logs of this broker" in caplog.text
            await nodes.stop(2, 3)

    asyncio.run(scenario())
