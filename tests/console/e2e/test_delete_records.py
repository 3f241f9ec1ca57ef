"""The console does not round an offset down to the end of a partition, which would delete every record."""

from __future__ import annotations

import asyncio

import pytest

from corral.console.errors import ConsoleError
from corral.console.messaging.topic_changes import delete_records
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.librdkafka import make_producer
from corral.kafka.client.properties import ClientProperties
from corral.testing import Broker


def test_an_offset_past_the_end_deletes_nothing():
    async def delete(offset):
        async with KafkaClient(properties) as client:
            return await delete_records(client, "t", {0: offset}, only_check=False)

    with Broker() as broker:
        broker.create_topic("t")
        properties = ClientProperties(bootstrap_servers=broker.address)
        producer = make_producer(properties)
        producer.produce("t", b"kept")
        assert producer.flush(60) == 0
        with pytest.raises(ConsoleError, match="partition 0 ends at 1"):
            asyncio.run(delete(1797560000000))
        assert len(broker.records("t")) == 1
        assert asyncio.run(delete(1)) == [{"partition": 0, "first": 0, "before": 1, "records": 1}]
