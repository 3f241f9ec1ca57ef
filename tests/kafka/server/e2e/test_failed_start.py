"""The coordination service beside a broker fails while the broker starts, as on a full disk."""

import asyncio

import pytest

from corral.client import Client
from corral.kafka.server.broker import Broker
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.ops.processes.broker_services import make_services
from corral.system.errors import StorageError
from tests.support.kafka.running_broker import running_broker


@pytest.mark.virtual_time
@pytest.mark.parametrize(("owner", "step"), [(Client, "start"), (Broker, "start"), (Broker, "_register")])
async def test_the_start_ends_at_once_with_the_cause(tmp_path, monkeypatch, owner, step):
    arguments = BrokerArguments(port=0, data_dir=str(tmp_path), zookeeper_port=0)
    services = make_services(arguments.read().config, arguments)
    original = getattr(owner, step)

    async def fail_first(self):
        services.coordination.fail(StorageError("no space left", tmp_path))
        return await original(self)

    with monkeypatch.context() as patch:
        patch.setattr(owner, step, fail_first)
        with pytest.raises(StorageError, match="no space left"):
            await asyncio.wait_for(services.start(), 10)
    async with running_broker(tmp_path) as again:
        assert again.failed is None
