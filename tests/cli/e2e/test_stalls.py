"""`corral cluster status` names hung disks and hanging transactions, and `corral transaction` ends those."""

from __future__ import annotations

import json
import re
import threading

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer

from corral.cli.main import corral
from corral.kafka.log.dirs.directory import LogDirectory
from corral.kafka.server.coordinators import hanging_transactions
from corral.kafka.transactions.hanging import Verdict
from corral.testing import Broker
from tests.support.cli.recommendations import follow
from tests.support.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow


def run(broker, line, status=0):
    result = CliRunner().invoke(corral, [*line.split(), "-b", broker.address], catch_exceptions=False)
    assert status in (None, result.exit_code), result.output
    return result.output


def open_transaction(broker, name):
    # The coordinator must not abort it, however long the test takes.
    settings = {"transactional.id": name, "transaction.timeout.ms": 900_000}
    producer = Producer({"bootstrap.servers": broker.address, "log_level": 0, **settings})
    producer.init_transactions(LIMIT_S)
    producer.begin_transaction()
    producer.produce("orders", name.encode())
    assert producer.flush(LIMIT_S) == 0
    return producer


def test_a_transaction_that_does_not_hang_is_left_to_its_coordinator():
    with Broker() as broker:
        broker.create_topic("orders")
        producer = open_transaction(broker, "a")
        row = json.loads(run(broker, "transaction list --json"))
        assert (row["transactional_id"], row["coordinator_state"], row["hangs"]) == ("a", "Ongoing", False)
        assert "does not hang" in run(broker, "transaction abort orders -p 0 --start-offset 0", 1)
        assert "the start offsets are 0" in run(broker, "transaction abort orders -p 0 --start-offset 7", 1)
        producer.commit_transaction(LIMIT_S)
        del producer
        wait_until(lambda: not run(broker, "transaction list orders --json"))


def test_undecided_transactions_are_named_with_their_commands(monkeypatch, caplog):
    monkeypatch.setattr(hanging_transactions, "decide", lambda *_, **__: Verdict.UNDECIDED)
    with Broker() as broker:
        broker.create_topic("orders")
        for name in "abc":
            open_transaction(broker, name)
        broker.kill()
        broker.start()
        wait_until(lambda: run(broker, "cluster status", None).count("read_committed consumers wait") == 3)
        assert "would be aborted" in run(broker, "transaction abort orders -p 0 --start-offset 0 --dry-run")
        follow(run(broker, "cluster status", 2), "transaction abort")
        follow(run(broker, "cluster status", 2), "transaction commit")
        (logged,) = re.findall(r".*at offset 2 of orders-0 hangs.*", caplog.text)
        follow(logged, "transaction abort", broker.address)
        assert "All is well" in run(broker, "cluster status")
        assert [record.value for record in broker.records("orders")] == [b"b"]


def test_a_hung_disk_is_named_until_it_responds(monkeypatch):
    responds = threading.Event()
    monkeypatch.setattr(LogDirectory, "write_high_watermarks", lambda _: responds.wait(5 * LIMIT_S))
    with Broker(log_dir_stall_timeout_ms=1000, replica_high_watermark_checkpoint_interval_ms=100) as broker:
        try:
            wait_until(lambda: "has not responded" in run(broker, "cluster status", None))
            assert re.search(rf"the disk of {broker.data_dir}\S* on broker \d", run(broker, "cluster status", 1))
        finally:
            responds.set()
        wait_until(lambda: "All is well" in run(broker, "cluster status", None))
