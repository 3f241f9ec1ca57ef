"""Moving topics and groups between two brokers, as people type it."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import threading
import time
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from corral.kafka.client.properties import ClientProperties
from corral.kafka.client.reading.walking import walk
from corral.kafka.copying import group_offsets
from corral.kafka.copying.client import CopyClient
from corral.kafka.copying.errors import PartitionError
from corral.kafka.copying.inventory import PROGRESS_TOPIC
from corral.kafka.protocol import partitions
from corral.kafka.records.batch import Record, build_batch
from corral.move import cutover as cutover_module
from corral.move import state as state_module
from corral.move.checkpoints.reports import write_report
from corral.move.checkpoints.topic import SLOTS, slot_of
from corral.move.copy.writing import Writer
from corral.move.verify import consuming
from corral.testing import Broker
from tests.support.kafka.random_cluster import MONTH_AGO_MS, call, client_of, create_group, producer_of
from tests.support.move.commands import LIMIT_S, NOW_MS, create, read, run, status, write

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def brokers() -> Iterator[tuple[Broker, Broker]]:
    with Broker() as source, Broker(log_cleaner_backoff_ms=100) as target:
        # It is compacted all the time while the tests run.
        settings = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
        create(target, PROGRESS_TOPIC, SLOTS + 1, **settings)
        yield source, target


def test_a_group_goes_on_at_the_right_record_and_can_return(brokers: tuple[Broker, Broker]) -> None:
    source, target = brokers
    create(source, "shop-orders", 2, **{"max.message.bytes": "2000000"})
    write(source, "shop-orders", range(100))
    write(source, "shop-orders", range(1000, 1010), "t", aborts=True)
    write(source, "shop-orders", range(100, 200), "t")
    assert len(read(source, "app", "shop-orders", 120)) == 120
    assert "shop-orders  " in run(brokers, "shop", "plan")
    assert "200 records copied" in run(brokers, "shop", "run", "--once")
    assert "DIFFERENT" not in run(brokers, "shop", "verify")

    assert "from" in run(brokers, "shop", "cutover", "app", "--dry-run")
    run(brokers, "shop", "cutover", "app")
    rest = read(target, "app", "shop-orders", 50)
    run(brokers, "shop", "cutover", "app", "--back")
    rest += read(source, "app", "shop-orders", 30)
    admin = AdminClient({"bootstrap.servers": source.address})
    assert admin.list_topics().topics.keys() >= {"shop-orders"}
    everything = Consumer({"bootstrap.servers": target.address, "group.id": "x", "isolation.level": "read_committed"})
    everything.assign([TopicPartition("shop-orders", 1, 0)])
    first = everything.poll(LIMIT_S)
    assert first is not None
    assert (first.key(), first.headers(), first.timestamp()[1]) == (b"k1", [("n", b"1")], NOW_MS)
    everything.close()
    # Each record exactly once, wherever the group has read it.
    before = set(range(200)) - set(rest)
    assert len(before) == 120
    assert len(rest) == len(set(rest)) == 80

    # A second run copies only what is new.
    write(source, "shop-orders", range(200, 210))
    assert "10 records copied" in run(brokers, "shop", "run", "--once")
    assert status(brokers, "shop") == {"shop-orders": (210, 0)}

    # Without --topic only those of this move are shown.
    create(source, "elsewhere")
    shown = run(brokers, "shop", "status", has_topic=False)
    assert "shop-orders" in shown
    assert "elsewhere" not in shown
    assert "`corral move run` is not running with --name shop" in shown
    assert "not compared: elsewhere" in run(brokers, "shop", "verify", has_topic=False)
    assert "elsewhere-0: DIFFERENT" in run(brokers, "shop", "verify", "--topic", "*", has_topic=False, status=1)


@pytest.mark.slow
def test_killed_runs_lose_and_repeat_nothing(brokers: tuple[Broker, Broker]) -> None:
    source, target = brokers
    create(source, "busy", 2)
    write(source, "busy", range(30_000))
    command = [sys.executable, "-m", "corral", "move", "run", "--from", source.address, "--to", target.address]
    for _ in range(4):
        process = subprocess.Popen([*command, "--name", "busy", "--topic", "busy"], stdout=subprocess.DEVNULL)
        before = status(brokers, "busy")
        limit = time.monotonic() + LIMIT_S
        while status(brokers, "busy") == before and time.monotonic() < limit:
            time.sleep(0.05)
        process.kill()
        process.wait()
        write(source, "busy", range(100))
    run(brokers, "busy", "run", "--once")
    assert status(brokers, "busy") == {"busy": (30_400, 0)}
    output = run(brokers, "busy", "verify")
    assert "DIFFERENT" not in output
    assert "15200 and 15200 records" in output


class KilledError(BaseException):
    """Ends a command between two of its steps."""


def test_a_killed_cutover_can_be_repeated(brokers: tuple[Broker, Broker], monkeypatch: pytest.MonkeyPatch) -> None:
    source, target = brokers
    create(source, "turn", 2)
    write(source, "turn", range(100))
    seen = read(source, "turner", "turn", 20)
    run(brokers, "turn", "run", "--once")
    steps = {name: getattr(cutover_module, name) for name in ("commit", "write_cutover_offsets")}

    def kill_command(name: str, *, is_done: bool) -> None:
        async def step(*arguments: Any, **more: Any) -> None:
            if is_done:
                await steps[name](*arguments, **more)
            raise KilledError

        monkeypatch.setattr(cutover_module, name, step)

    def kill_broker(name: str, broker: Broker) -> None:
        async def step(*arguments: Any, **more: Any) -> None:
            broker.kill()
            starting = threading.Timer(0.5, broker.start)
            starting.start()
            await steps[name](*arguments, **more)
            starting.join()

        monkeypatch.setattr(cutover_module, name, step)

    async def kill_source(*arguments: Any, **more: Any) -> Any:
        monkeypatch.undo()
        monkeypatch.setattr(arguments[0], "retry_s", 0.2)
        source.kill()
        try:
            return await group_offsets.read_groups(*arguments, **more)
        finally:
            monkeypatch.undo()
            source.start()

    monkeypatch.setattr(cutover_module, "read_groups", kill_source)
    output = run(brokers, "turn", "cutover", "turner", "--dry-run", "--wait", str(LIMIT_S))
    assert "Waiting: no broker answers" in output
    assert " from 20 to " in output

    for entered, options in ((target, []), (source, ["--back"])):
        command = "cutover", "turner", *options
        for name in steps:
            for is_done in (False, True):
                kill_command(name, is_done=is_done)
                if name == "write_cutover_offsets" and is_done:
                    # The brokers are killed instead of the command when it is repeated.
                    kill_broker("commit", entered)
                with pytest.raises(KilledError):
                    run(brokers, "turn", *command)
                monkeypatch.undo()
        # The last one was complete.
        assert "has moved before" in run(brokers, "turn", *command)
        seen += read(entered, "turner", "turn", 20)
        # Repeated late, it does not set the group back, and consumers that work there already do not matter.
        settings = {"bootstrap.servers": entered.address, "group.id": "turner", "enable.auto.commit": False}
        with Consumer(settings) as consumer:
            consumer.subscribe(["turn"])
            limit = time.monotonic() + LIMIT_S
            while not consumer.assignment() and time.monotonic() < limit:
                consumer.poll(0.1)
            assert "has moved before" in run(brokers, "turn", *command)
        seen += read(entered, "turner", "turn", 10)
    seen += read(source, "turner", "turn", 20)
    assert sorted(seen) == list(range(100))


def test_a_cutover_of_one_partition_does_not_forget_the_others(brokers: tuple[Broker, Broker]) -> None:
    def commit(broker: Broker, index: int, offset: int) -> None:
        with Consumer({"bootstrap.servers": broker.address, "group.id": "straggler"}) as consumer:
            consumer.commit(offsets=[TopicPartition("partly", index, offset)], asynchronous=False)

    source, target = brokers
    create(source, "partly", 2)
    write(source, "partly", range(20))
    run(brokers, "partly", "run", "--once")
    commit(source, 0, 2)
    commit(source, 1, 2)
    run(brokers, "partly", "cutover", "straggler")
    commit(target, 1, 9)
    commit(source, 0, 3)
    for _ in range(2):
        assert "partly-1 has moved before, and is at 9" in run(brokers, "partly", "cutover", "straggler")


def test_notes_about_deleted_records_are_deleted(brokers: tuple[Broker, Broker]) -> None:
    async def count_notes() -> int:
        """Also old versions that are still stored."""
        client = CopyClient(ClientProperties(bootstrap_servers=brokers[1].address))
        slot = slot_of("old", 0)
        notes = [record.key async for _, record in walk(client, PROGRESS_TOPIC, slot) if record.value]
        client.close()
        return sum(json.loads(key or b"")[0] == "old" for key in notes)

    create(brokers[0], "old", 1)
    for turn in range(3):
        write(brokers[0], "old", range(turn * 20, turn * 20 + 20, 2))
        run(brokers, "old", "run", "--once")
    assert asyncio.run(count_notes()) == 3
    seen = read(brokers[0], "late", "old", 25)
    for broker in brokers:
        admin = AdminClient({"bootstrap.servers": broker.address})
        # The target has an offset more for each transaction.
        for future in admin.delete_records([TopicPartition("old", 0, 22)]).values():
            future.result()
    # The second one closes the segment in which the first one has deleted notes: then it is compacted.
    for start in (60, 70):
        write(brokers[0], "old", range(start, start + 10, 2))
        run(brokers, "old", "run", "--once")
    limit = time.monotonic() + LIMIT_S
    while asyncio.run(count_notes()) != 3:
        assert time.monotonic() < limit
        time.sleep(0.1)
    assert "18 and 18 records" in run(brokers, "old", "verify")
    run(brokers, "old", "cutover", "late")
    assert seen + read(brokers[1], "late", "old", 15) == list(range(0, 80, 2))


def test_what_prevents_a_move_is_said_before(brokers: tuple[Broker, Broker]) -> None:
    source, target = brokers
    create(source, "odd", 1)
    create(target, "odd", 3)
    write(source, "odd", range(0, 4, 2))
    read(source, "reader", "odd", 1)
    assert "odd has 3 partitions at the target and 1 at the source" in run(brokers, "odd", "run", "--once", status=1)
    assert "odd-0 was not copied yet" in run(brokers, "odd", "cutover", "reader", status=1)
    assert "no group nobody" in run(brokers, "odd", "cutover", "nobody", status=1)
    output = run(brokers, "odd", "verify", "--topic", "mistyped*", status=1)
    assert "odd has 3 partitions at the target and 1 at the source" in output
    assert "matches mistyped*" in output
    assert "are the same cluster" in run((source, source), "odd", "verify", status=1)


def test_a_move_back_excuses_another_order_only_in_its_own_topics(brokers: tuple[Broker, Broker]) -> None:
    source, target = brokers
    for broker, numbers in ((source, range(0, 4, 2)), (target, range(2, -2, -2))):
        create(broker, "swapped")
        write(broker, "swapped", numbers)
    create(target, "returning")
    write(target, "returning", range(1))
    run((target, source), "returning", "run", "--once")
    assert "the target has them in another order" in run(brokers, "swapped", "verify", status=1)


def test_header_names_that_are_not_utf8_pass_unchanged(brokers):
    source, target = brokers
    source.create_topic("names", message_timestamp_type="LogAppendTime")

    async def send(client):
        batch = build_batch([Record(0, MONTH_AGO_MS, b"k", b"v", (("\udcff", b"1"),))])
        return await client.produce(partitions.TopicPartition("names", 0), batch)

    async def names(client):
        return [record.headers[0][0] async for _, record in walk(client, "names", 0)]

    assert not call(source, send).error_code
    run(brokers, "names", "run", "--once")
    assert call(target, names) == ["\udcff"]
    assert "the same, 1 and 1 records; headers are not compared" in run(brokers, "names", "verify")


def test_a_group_does_not_move_while_a_transaction_has_its_offsets(brokers, monkeypatch):
    source, target = brokers
    source.create_topic("pending")
    write(source, "pending", range(0, 20, 2))
    create_group(source, "classic", "pending", ("pending", 0), 3)
    run(brokers, "pending", "run", "--once")
    producer = producer_of(source, **{"transactional.id": "pending", "transaction.timeout.ms": 600_000})
    producer.init_transactions()
    producer.begin_transaction()
    with Consumer({"bootstrap.servers": source.address, "group.id": "pending"}) as consumer:
        producer.send_offsets_to_transaction([TopicPartition("pending", 0, 8)], consumer.consumer_group_metadata())

    async def read_without_retries(cluster, *arguments):
        with monkeypatch.context() as patch:
            patch.setattr(cluster, "retry_s", 0)
            return await group_offsets.read_groups(cluster, *arguments)

    with monkeypatch.context() as patch:
        patch.setattr(cutover_module, "read_groups", read_without_retries)
        assert "cannot read the offsets of pending" in run(brokers, "pending", "cutover", "pending", status=1)
    producer.commit_transaction()
    run(brokers, "pending", "cutover", "pending")
    assert target.groups()["pending"].offsets == {("pending", 0): 8}


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_for_verify_only_a_compacted_log_may_end_with_offsets_without_batches(brokers, monkeypatch, policy):
    partition, is_compacted = partitions.TopicPartition(f"tail-{policy}", 0), policy == "compact"
    brokers[0].create_topic(partition.topic, cleanup_policy=policy)
    write(brokers[0], partition.topic, range(0, 6, 2))
    monkeypatch.setattr(consuming, "STALL_S", LIMIT_S if is_compacted else 0)
    monkeypatch.setattr(consuming, "COMPACTED_STALL_S", 0)
    with (
        consuming.PlainConsumer(client_of(brokers[0]), 0) as consumer,
        nullcontext() if is_compacted else pytest.raises(PartitionError, match="offsets 3 to 4"),
    ):
        assert not list(consumer.records(partition, range(3, 5), is_compacted=is_compacted))


def test_verify_and_cutover_name_aborted_copies(brokers, monkeypatch):
    source, _ = brokers
    create(source, "twice", 2)
    write(source, "twice", range(0, 20, 2))
    for group, offset in (("before", 5), ("behind", 12)):
        create_group(source, "classic", group, ("twice", 0), offset)
    run(brokers, "twice", "run", "--once")
    assert "read_committed" not in run(brokers, "twice", "verify") + run(
        brokers, "twice", "cutover", "before", "--dry-run"
    )
    write(source, "twice", range(20, 28, 2))
    commit = Writer.commit
    with monkeypatch.context() as patch:
        patch.setattr(Writer, "commit", lambda writer: None if ("twice", 0) in writer._added else commit(writer))
        run(brokers, "twice", "run", "--once", status=1)
    run(brokers, "twice", "run", "--once")
    assert "twice-0: the target has 4 aborted or uncommitted records up to its offset 14" in run(
        brokers, "twice", "verify"
    )
    assert "has aborted copies ahead of before in twice-0" in run(brokers, "twice", "cutover", "before")
    assert "aborted" not in run(brokers, "twice", "cutover", "behind")


def test_cutover_warns_only_of_runs_that_copy_the_topics_of_the_group(brokers, monkeypatch):
    source, target = brokers
    monkeypatch.setattr(state_module, "_SILENT_S", 3600)
    for name in ("ongoing", "finished"):
        create(source, name, 2)
        write(source, name, range(4))
        create_group(source, "classic", name, (name, 0), 1)
        run(brokers, name, "run", "--once")
    call(target, write_report, "ongoing", "worker", state_module.Report([], {}, [], ["ongoing*"]))
    assert "a run still copies" in run(brokers, "ongoing", "cutover", "ongoing", "--dry-run")
    assert "a run still copies" not in run(brokers, "finished", "cutover", "finished", "--dry-run")
