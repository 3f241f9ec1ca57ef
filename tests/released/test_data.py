"""Data directories that the releases wrote, and were killed in, open whole. write_data.py made them."""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

import corral.sync
from corral.testing import Broker, Server
from tests.released.write_data import FIRST_TIME_MS

WAIT_S = 60


def unpack(release: str, directory: Path) -> Path:
    with tarfile.open(Path(__file__).parent / release / "data.tar.xz") as archive:
        # Python 3.11.2 has no filters yet, and later versions warn without one.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)
    return directory


@pytest.mark.parametrize("release", ["9f77803", "d506e1c"])
def test_znodes(release, tmp_path):
    data = unpack(release, tmp_path) / "zookeeper"
    with Server(data_dir=data) as server, corral.sync.connect(server.address) as zk:
        assert (zk.get("/app").data, zk.get("/app").stat.version) == (b"second", 1)
        jobs = {name: zk.get(f"/app/{name}").data for name in zk.get_children("/app") if name != "private"}
        assert jobs == {f"job-{number + 1:010}": b"%d" % number for number in range(1, 300)}
        with pytest.raises(corral.NoAuthError):
            zk.get("/app/private")
        zk.add_auth("digest", "ada:secret")
        assert zk.get("/app/private").data == b"for ada"
        assert zk.create("/app/job-", b"", sequential=True) == "/app/job-0000000301"


def read_all(consumer: Consumer, topic: str, partition: int = 0) -> list:
    consumer.assign([TopicPartition(topic, partition, 0)])
    records = []
    while (record := consumer.poll(WAIT_S)).error() is None:
        records.append(record)
    assert record.error().code() == KafkaError._PARTITION_EOF
    return records


def test_topics_transactions_and_offsets(tmp_path):
    data = unpack("d506e1c", tmp_path) / "broker"
    # The offsets were committed when the directory was made, and must not expire while it ages.
    with Broker(data_dir=data, properties={"offsets.retention.minutes": str(2**31 - 1)}) as broker:
        connection = {"bootstrap.servers": broker.bootstrap_servers}
        consumer = Consumer({**connection, "group.id": "billing", "enable.partition.eof": True})
        try:
            partitions = [TopicPartition("orders", 0), TopicPartition("orders", 1)]
            assert [each.offset for each in consumer.committed(partitions, WAIT_S)] == [7, 50]
            for partition in (0, 1):
                assert [
                    (each.key(), json.loads(each.value())["size"], each.timestamp()[1], each.headers())
                    for each in read_all(consumer, "orders", partition)
                ] == [(b"k%d" % n, n, FIRST_TIME_MS + n * 1000, [("n", b"%d" % n)]) for n in range(partition, 100, 2)]
            (by_time,) = consumer.offsets_for_times([TopicPartition("orders", 0, FIRST_TIME_MS + 59_000)], WAIT_S)
            assert by_time.offset == 30
            assert {each.key(): each.value() for each in read_all(consumer, "state")} == {b"a": None, b"b": b"2"}

            payer = Producer({**connection, "transactional.id": "payer"})
            payer.init_transactions(WAIT_S)
            payer.begin_transaction()
            payer.produce("payments", "new")
            payer.commit_transaction(WAIT_S)
            consumer.assign([TopicPartition("payments", 0, 0)])
            polled = (consumer.poll(WAIT_S) for _ in range(5))
            values = (each.value() for each in polled if each.error() is None)
            assert [next(values), next(values)] == [b"kept", b"new"]
        finally:
            consumer.close()


@pytest.mark.parametrize("is_converted", [False, True])
def test_timeline(tmp_path, is_converted):
    data = unpack("d506e1c", tmp_path) / "timeline"
    if is_converted:
        subprocess.run(
            [sys.executable, "-m", "corral", "timeline", "convert", "orders", "--data-dir", data], check=True
        )
    query = "SELECT region, SUM(orders), SUM(size), APPROX_COUNT_DISTINCT(sizes) FROM orders GROUP BY 1 ORDER BY 1"
    command = [sys.executable, "-m", "corral", "timeline", "query", "--data-dir", data, "--csv", query]
    rows = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()[1:]
    assert len(rows) == 3
    for region, row in enumerate(rows):
        sizes = range(region, 100, 3)
        *exact, distinct = row.split(",")
        assert exact == [f"r{region}", str(len(sizes)), str(sum(sizes))]
        assert int(distinct) == pytest.approx(len(sizes), rel=0.2)
