"""Tiered storage of a whole broker, with a folder as the store."""

from __future__ import annotations

import asyncio
import shutil
import threading
from typing import TYPE_CHECKING, NoReturn

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataRequestTopic
from corral.kafka.protocol.messages.configs import (
    IncrementalAlterConfigsAlterableConfig,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource,
)
from corral.kafka.protocol.messages.data import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from corral.kafka.protocol.messages.groups import FindCoordinatorRequest
from corral.kafka.protocol.messages.share_groups import ShareGroupHeartbeatRequest
from corral.kafka.protocol.messages.topics import DeleteTopicsRequest
from corral.kafka.tiers import znodes
from corral.kafka.tiers.copying import copy_segment
from corral.kafka.tiers.ownership import Ownership
from corral.kafka.tiers.stores import Folder, StoreError
from tests.support.kafka.running_broker import KafkaConnection, running_broker, values_of
from tests.support.kafka.share_worker import Worker, acquired
from tests.support.kafka.tiered_broker import (
    RECORDS,
    TIERED,
    corral,
    fill,
    look_up,
    partition_of,
    read_all,
    restore,
    tiered_broker,
    until_answered,
)
from tests.support.waiting import until

if TYPE_CHECKING:
    from pathlib import Path


pytestmark = pytest.mark.virtual_time


async def delete_before(client: KafkaConnection, offset: int) -> tuple[int, int]:
    wanted = DeleteRecordsTopic(name="t", partitions=[DeleteRecordsPartition(partition_index=0, offset=offset)])
    answer = await client.ask(DeleteRecordsRequest(topics=[wanted], timeout_ms=60_000), 2)
    (result,) = answer.topics[0].partitions
    return result.error_code, result.low_watermark


async def configure(client: KafkaConnection, **changes: str) -> tuple[int, str | None]:
    configs = [
        IncrementalAlterConfigsAlterableConfig(name=name.replace("_", "."), value=value)
        for name, value in changes.items()
    ]
    resource = IncrementalAlterConfigsResource(resource_type=2, resource_name="t", configs=configs)
    (result,) = (await client.ask(IncrementalAlterConfigsRequest(resources=[resource]), 1)).responses
    return result.error_code, result.error_message


async def test_old_records_are_read_from_the_store_also_after_a_restart(tmp_path: Path) -> None:
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        log = await fill(client, services)
        assert await read_all(client) == RECORDS
        assert await look_up(client, -2) == (0, 0)
        assert await look_up(client, -4) == (0, log.start_offset)
        assert await look_up(client, -5) == (0, log.copied_end - 1)
        assert await look_up(client, -6) == (0, log.copied_end)
        assert await look_up(client, 12_000) == (0, 12)
        assert await look_up(client, 38_500) == (0, 39)
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        assert partition_of(services).log.start_offset >= 30
        assert await read_all(client) == RECORDS
        assert await delete_before(client, 12) == (0, 12)
        assert await look_up(client, -2) == (0, 12)
        assert (await client.fetch("t", 11)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    # The next leader knows it, and has deleted what nobody can read.
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        assert await look_up(client, -2) == (0, 12)
        assert await read_all(client, 12) == RECORDS[12:]
        await until(lambda: min(each.end_offset for each in partition_of(services).remote_log.segments) > 12)
        # Total retention counts what is in the store, too.
        assert await configure(client, retention_ms="1") == (0, None)
        await until(lambda: partition_of(services).start_offset == 40)
        await until(lambda: not list((tmp_path / "store").rglob("*.log")))
        await client.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=60_000), 4)
        await until(lambda: not (tmp_path / "store/t").exists())


@pytest.mark.real_time
async def test_a_store_that_fails_or_loses_something(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, away = tmp_path / "store", tmp_path / "away"
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        log = await fill(client, services)
        # Nobody else waits for a slow store.
        answers, get = threading.Event(), Folder.get
        monkeypatch.setattr(Folder, "get", lambda *arguments: answers.wait(60) and get(*arguments))
        slow = await client.fetch("t", 0, max_wait_ms=100)
        assert (slow.error_code, values_of(slow)) == (0, [])
        assert values_of(await client.fetch("t", log.start_offset))[0] == RECORDS[log.start_offset]
        answers.set()
        assert values_of(await until_answered(client, 0))[0] == RECORDS[0]
        store.rename(away)
        for offset, value in RECORDS:
            assert (await client.produce("t", value, timestamp=1000 * offset)).error_code == 0
        # Nothing is deleted that is not copied, and new records are served.
        start = log.start_offset
        await until(lambda: services.broker.storage.tiers.context.copy_failures > 2)
        assert log.start_offset == start
        assert (await read_all(client, start, 80))[0] == RECORDS[start]
        assert (await until_answered(client, 20)).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        away.rename(store)
        await until(lambda: log.start_offset >= 70)
        assert len(await read_all(client, 0, 80)) == 80
    # A damaged object and a lost one: the client hears that the records are missing, not that there are others.
    first, second, *_ = sorted(store.rglob("*.log"))
    content = bytearray(first.read_bytes())
    content[200] ^= 1
    first.write_bytes(content)
    second.unlink()
    # What a killed broker has left of a copy.
    half = first.with_name(first.name.replace(first.name[-12:-4], "00000000"))
    half.write_bytes(b"half")
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await until(lambda: not half.exists())
        for offset in (0, int(second.name[:20])):
            assert (await until_answered(client, offset)).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        third = int(second.name[21:41])
        assert (await read_all(client, third))[: 40 - third] == RECORDS[third:]
        # The way out is to delete them.
        assert await delete_before(client, third) == (0, third)
        assert (await until_answered(client, 0)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


async def test_a_broker_with_an_empty_disk_goes_on_after_the_records_in_the_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreachable(*_: object) -> NoReturn:
        raise StoreError("out of reach")

    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        log = await fill(client, services)
        directory, end = log.directory.parent, log.copied_end
    shutil.rmtree(directory)
    monkeypatch.setattr(Folder, "objects", unreachable)
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        refused = await client.produce("t", b"new")
        assert refused.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        monkeypatch.undo()
        await until(lambda: partition_of(services).is_leader)
        assert (await client.produce("t", b"new")).base_offset == end
        assert await read_all(client, 0, end + 1) == [*RECORDS[:end], (end, b"new")]
        await until(lambda: list(tmp_path.glob("store/t/*/0/*.json")))
    # Nothing is left but the store.
    shutil.rmtree(tmp_path / "broker")
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        assert "t: restored, partitions: 1" in await restore(services.broker, services.coordination)
        assert "t: exists already" in await restore(services.broker, services.coordination, "t")
        assert f" {end} " in await corral("tiers", "list", (tmp_path / "store").as_uri())
        await until(lambda: services.broker.replicas.find("t", 0) and partition_of(services).is_leader)
        assert await read_all(client, 0, end) == RECORDS[:end]
        assert (await client.produce("t", b"newer")).base_offset == end
        await until(lambda: partition_of(services).log.config.local_retention_ms == 1)


async def test_a_queue_gets_old_records(tmp_path: Path) -> None:
    small = {"offsets_topic_num_partitions": 1, "share_coordinator_state_topic_num_partitions": 1}
    async with tiered_broker(tmp_path, **small) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", **TIERED)
        described = await client.ask(MetadataRequest(topics=[MetadataRequestTopic(name="t")]), 12)
        await client.ask(FindCoordinatorRequest(key="g"), 1)
        join = ShareGroupHeartbeatRequest(group_id="g", member_id="a", subscribed_topic_names=["t"])
        while (await client.ask(join, 1)).error_code:  # until the coordinator is ready
            await asyncio.sleep(0.01)
        async with await KafkaConnection.open(services) as connection:
            worker = Worker(connection, "a", described.topics[0].topic_id)
            while (await worker.fetch(0)).responses:  # until the state of the group can be read
                await asyncio.sleep(0.01)
            for _, value in RECORDS:
                await client.produce("t", value)
            await until(lambda: partition_of(services).log.start_offset >= 30)
            found: list[int] = []
            for epoch in range(1, 200):
                for first, last, _ in acquired(await worker.fetch(epoch, max_wait_ms=500)):
                    found += range(first, last + 1)
                if len(found) == len(RECORDS):
                    break
            assert found == [offset for offset, _ in RECORDS]


async def test_settings_that_do_not_go_together_are_refused(tmp_path: Path) -> None:
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", retention_ms=1000)
        for changes, reason in (
            ({"cleanup_policy": "compact", "remote_storage_enable": "true"}, "cleanup.policy=delete"),
            ({"local_retention_ms": "1001", "remote_storage_enable": "true"}, "retention.ms is 1000"),
            ({"local_retention_ms": "-1", "remote_storage_enable": "true"}, "retention.ms is 1000"),
            (
                {"local_retention_ms": "1", "remote_log_copy_disable": "true", "remote_storage_enable": "true"},
                "must be the same",
            ),
        ):
            code, message = await configure(client, **changes)
            assert (code, reason in str(message)) == (ErrorCode.INVALID_CONFIG, True), message
        assert await configure(client, remote_storage_enable="true", retention_ms="-1") == (0, None)
        code, message = await configure(client, remote_storage_enable="false")
        assert (code, "remote.log.delete.on.disable=true" in str(message)) == (ErrorCode.INVALID_CONFIG, True)
    async with running_broker(tmp_path / "other") as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t")
        code, message = await configure(client, remote_storage_enable="true")
        assert (code, "remote.log.storage.system.enable" in str(message)) == (ErrorCode.INVALID_CONFIG, True)


@pytest.mark.parametrize("order", ["after the deletion", "during the deletion's last step"])
async def test_late_writes_do_not_stay_when_tiering_is_switched_off(tmp_path, monkeypatch, order):
    change, delete = Ownership.change, znodes.delete
    held = {}
    folder = tmp_path / "store/t"

    async def change_late(ownership, topic, claim, job, **options):
        if job.func is copy_segment or job.args[0].endswith("/topic.json"):
            release = held["copy" if job.func is copy_segment else "settings"] = asyncio.Event()
            await release.wait()
        return await change(ownership, topic, claim, job, **options)

    async def delete_late(*arguments):
        held["copy"].set()
        await asyncio.sleep(1)
        await delete(*arguments)

    monkeypatch.setattr(Ownership, "change", change_late)
    if order != "after the deletion":
        monkeypatch.setattr(znodes, "delete", delete_late)
    async with tiered_broker(tmp_path) as services, await KafkaConnection.open(services) as client:
        await client.create_topic("t", segment_bytes=1000, retention_ms=-1)
        for _ in range(5):
            await client.produce("t", b"x" * 500)
        # The first round then begins both writes.
        assert await configure(client, remote_storage_enable="true") == (0, None)
        await until(lambda: len(held) == 2)
        assert await configure(client, remote_storage_enable="false", remote_log_delete_on_disable="true") == (0, None)
        await asyncio.sleep(10)
        for write in ("copy", "settings"):
            held[write].set()
            await asyncio.sleep(10)
            assert not folder.exists(), (write, list(folder.rglob("*")))
        assert services.broker.storage.tiers.context.copied_segments == 1
