"""A promotion that does not complete leaves the topics to the copiers."""

import asyncio

import pytest

from corral.kafka.copying.inventory import add_partitions
from corral.move import promotion
from corral.testing import Broker
from tests.support.kafka.random_cluster import call, client_of, command, delete_records
from tests.support.move.virtual import Producer, virtual_commands


def move(brokers, *arguments, status=0):
    return command("move", *arguments, "--from", brokers[0].address, "--to", brokers[1].address, status=status)


def write(broker, partition):
    producer = Producer(broker)
    producer.produce("t", "key", "value", partition)
    producer.flush()


@pytest.fixture
def brokers(world):
    with virtual_commands(), Broker() as source, Broker() as target:
        source.create_topic("t")
        write(source, 0)
        move((source, target), "run", "--once", "--keep-offsets")
        yield source, target


def test_deleted_records_of_a_partition_that_no_run_has_seen_are_a_loss(brokers):
    call(brokers[0], add_partitions, {"t": 2})
    write(brokers[0], 1)
    delete_records(brokers[0], ("t", 1), 1)
    assert "the target lacks records of t" in move(brokers, "promote", status=1)
    assert "t-1: the source deleted offsets 0 to 0" in move(brokers, "run", "--once", "--keep-offsets", status=1)
    move(brokers, "run", "--once", "--keep-offsets", "--accept-losses")
    move(brokers, "promote")


def test_copies_go_on_after_an_interrupted_promotion(brokers, monkeypatch):
    async def interrupt(*_):
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def promote(target):
        async with client_of(brokers[0]) as source:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(promotion.promote_topics(source, target, "m", ["t"], force=False))

    write(brokers[0], 0)
    monkeypatch.setattr(promotion, "find_other", interrupt)
    call(brokers[1], promote)
    move(brokers, "run", "--once", "--keep-offsets")
    assert len(brokers[1].records("t")) == 2
