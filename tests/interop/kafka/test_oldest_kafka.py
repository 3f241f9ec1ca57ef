"""The client, the admin layer and ``corral move`` with the oldest broker that they support, Apache Kafka 0.11."""

from __future__ import annotations

from click.testing import CliRunner

from corral.cli.main import corral
from corral.testing import Broker, Server
from tests.support.interop.kafka_brokers import LOGGING, KafkaBroker
from tests.support.interop.peers import PEERS, java
from tests.support.move.commands import LIMIT_S, read, run, write

OLDEST = (*java(PEERS / "kafka-0.11"), LOGGING, "kafka.Kafka")


def command(broker, line):
    result = CliRunner().invoke(corral, [*line.split(), "-b", broker.address])
    assert result.exit_code == 0, result.output
    return result.stdout


def test_a_topic_and_its_group_leave_kafka_0_11(tmp_path):
    with Server() as service, KafkaBroker(OLDEST, service.address, tmp_path) as old, Broker() as new:
        command(old, "topic create orders --partitions 2 --config retention.ms=7200000")
        write(old, "orders", range(60))
        write(old, "orders", range(1000, 1010), "t", aborts=True)
        write(old, "orders", range(60, 100), "t")
        seen = read(old, "orders", "orders", 30)
        assert "orders" in command(old, "group list")
        assert "orders" in command(old, "group describe orders")
        run((old, new), "orders", "run", "--once")
        assert "DIFFERENT" not in run((old, new), "orders", "verify")
        run((old, new), "orders", "cutover", "orders", "--wait", str(LIMIT_S))
        assert "7200000" in command(new, "topic describe orders")
        seen += read(new, "orders", "orders", 70)
    assert sorted(seen) == list(range(100))
