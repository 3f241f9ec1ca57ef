"""A broker's start is cancelled, or the coordination service beside it fails meanwhile, as on a full disk."""

import asyncio
from contextlib import suppress

import pytest

from corral.client import Client, ConnectionLoss
from corral.kafka.server.broker import Broker
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.ops.processes.broker_services import make_services
from corral.system.errors import StorageError
from tests.support.kafka.running_broker import running_broker

pytestmark = pytest.mark.virtual_time


def services_in(directory):
    arguments = BrokerArguments(port=0, data_dir=str(directory), zookeeper_port=0)
    return make_services(arguments.read().config, arguments)


async def start_and_stop(directory):
    async with running_broker(directory) as services:
        assert services.failed is None


@pytest.mark.parametrize(
    ("owner", "step"), [(Client, "start"), (Client, "exists"), (Broker, "start"), (Broker, "_register")]
)
async def test_the_start_ends_at_once_with_the_cause(tmp_path, monkeypatch, owner, step):
    await start_and_stop(tmp_path)
    services = services_in(tmp_path)
    original = getattr(owner, step)

    def fail_first(*arguments, **options):
        services.coordination.fail(StorageError("no space left", tmp_path))
        return original(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(owner, step, fail_first)
        with pytest.raises(StorageError, match="no space left"):
            await asyncio.wait_for(services.start(), 10)
    await start_and_stop(tmp_path)


@pytest.mark.parametrize("turns", range(5))
async def test_a_step_that_fails_with_the_service_cleans_up_and_names_the_cause(tmp_path, monkeypatch, turns):
    services = services_in(tmp_path)

    async def fail(_):
        services.coordination.fail(StorageError("no space left", tmp_path))
        for _ in range(turns):
            await asyncio.sleep(0)
        raise ConnectionLoss("a write was in flight")

    with monkeypatch.context() as patch:
        patch.setattr(Broker, "_register", fail)
        with pytest.raises(StorageError, match="no space left"):
            await services.start()
    await start_and_stop(tmp_path)


async def test_a_start_that_is_cancelled_at_its_end_leaves_no_broker_running(tmp_path, monkeypatch):
    services = services_in(tmp_path)
    original = Broker.start

    async def cancel_afterwards(broker):
        await original(broker)
        asyncio.get_running_loop().call_soon(starting.cancel)

    with monkeypatch.context() as patch, suppress(asyncio.CancelledError):
        patch.setattr(Broker, "start", cancel_afterwards)
        starting = asyncio.create_task(services.start())
        await starting
        await services.stop()
    await start_and_stop(tmp_path)


async def test_a_start_that_is_cancelled_after_the_registration_leaves_no_task(tmp_path, monkeypatch):
    original, before = Broker._register, asyncio.all_tasks()

    async def cancel_afterwards(broker):
        await original(broker)
        starting.cancel()
        await asyncio.sleep(1)

    monkeypatch.setattr(Broker, "_register", cancel_afterwards)
    starting = asyncio.create_task(services_in(tmp_path).start())
    await asyncio.sleep(10)
    assert starting.cancelled()
    assert asyncio.all_tasks() == before
