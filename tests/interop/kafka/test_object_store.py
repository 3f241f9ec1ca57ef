"""Old segments in an object store, read by the clients and tools of others as if they were on the broker."""

from __future__ import annotations

import subprocess
import time
from typing import TYPE_CHECKING

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from corral.kafka.tiers.marker import MARKER
from corral.kafka.tiers.stores import open_store
from corral.testing import Broker
from tests.support.interop.object_store import empty_bucket
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]

VALUES = [b"%d " % number + bytes([97 + number % 26]) * 10_000 for number in range(2_000)]
SEGMENT_BYTES = 18_000_000
"""So large that segments are uploaded in parts and read in pieces."""


def test_clients_read_from_an_object_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.location": "s3://segments/old",
        "remote.log.manager.task.interval.ms": "200",
        "log.retention.check.interval.ms": "200",
        "log.initial.task.delay.ms": "0",
    }
    with (
        empty_bucket("segments", tmp_path, monkeypatch),
        Broker(data_dir=tmp_path / "broker", properties=settings) as broker,
    ):
        broker.create_topic("t", remote_storage_enable=True, segment_bytes=SEGMENT_BYTES, local_retention_bytes=0)
        producer = Producer({"bootstrap.servers": broker.address, "enable.idempotence": True})
        for value in VALUES:
            producer.produce("t", value)
        assert not producer.flush(60)
        wait_until(lambda: len(list(tmp_path.glob("broker/**/t-0/*.log"))) == 1, "old segments are in the store", 60)
        consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "g", "auto.offset.reset": "error"})
        consumer.assign([TopicPartition("t", 0, 0)])
        found: list[bytes] = []
        while len(found) < len(VALUES):
            messages = consumer.consume(len(VALUES) - len(found), 1)
            assert not any(message.error() for message in messages)
            found += [message.value() for message in messages]
        consumer.close()
        assert found == VALUES
        command = [*java(KAFKA_JARS), "org.apache.kafka.tools.consumer.ConsoleConsumer"]
        options = ["--bootstrap-server", broker.address, "--topic", "t", "--from-beginning"]
        limit = ["--max-messages", str(len(VALUES))]
        printed = subprocess.run([*command, *options, *limit], capture_output=True, check=True, timeout=120).stdout
        assert printed.splitlines() == VALUES
        admin = AdminClient({"bootstrap.servers": broker.address})
        admin.delete_topics(["t"])["t"].result()
        store = open_store("s3://segments/old")
        wait_until(
            lambda: [stored.name for stored in store.objects("")] == [MARKER],
            "the store has nothing of the topic any more",
            60,
        )
        store.abandon_uploads("", int(time.time() * 1000))
