"""A controller that hangs keeps its connections open, so a request to it fails only by its timeout."""

import asyncio
import time

import pytest

from corral.testing import Cluster
from tests.support.kafka.running_broker import KafkaConnection


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_connected", [False, True])
def test_a_leader_turns_to_the_next_controller_at_once(is_connected):
    """The leader asks to remove the controller from the ISR before the controller's session has expired."""
    with Cluster(3, replica_lag_time_max_ms=2000, zookeeper_session_timeout_ms=6000) as cluster:
        cluster.create_topic("t", 3)
        controller = cluster.controller()
        partition = next(each for each in range(3) if cluster.leader("t", each) != controller)
        leader = cluster.leader("t", partition)
        if is_connected:
            (third,) = set(cluster.brokers) - {controller, leader}
            cluster.restart(third)
        cluster.wait_until_in_sync()

        async def produce():
            async with await KafkaConnection.connect(int(cluster.addresses[leader].rpartition(":")[2])) as client:
                return await client.produce("t", b"a", partition=partition)

        cluster.pause(controller)
        began_s = time.monotonic()
        assert asyncio.run(produce()).error_code == 0
        assert time.monotonic() - began_s < 10
