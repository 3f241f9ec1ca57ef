"""Moves and backups of an earlier release continue and restore.

The samples in ``data`` were written by commit d506e1c, for the topic that :func:`write` fills with 20 records.
"""

from __future__ import annotations

import hashlib
import json
import shutil

import pytest

from corral.testing import Broker, Server
from tests.support.kafka.random_cluster import LIMIT_S, command, create_group, producer_of
from tests.support.paths import DATA


@pytest.fixture
def brokers():
    with Broker() as source, Broker() as target:
        source.create_topic("orders", 2, retention_ms=-1)
        yield source, target


def write(producer, numbers):
    for number in numbers:
        key = b"%d" % number
        producer.produce("orders", hashlib.sha512(key).digest(), key, number % 2, timestamp=1_700_000_000_000 + number)
    assert producer.flush(LIMIT_S) == 0


def replay_move(source, target):
    """Give the target what the old release left there. Returns the options for the move."""
    target.create_topic("orders", 2, retention_ms=-1)
    target.create_topic("__corral_move", 9, cleanup_policy="compact")
    producer = producer_of(target)
    write(producer, range(20))
    for partition, key, value in json.loads((DATA / "released-move.json").read_text()):
        producer.produce("__corral_move", value, key, partition)
    assert producer.flush(LIMIT_S) == 0
    return "--from", source.address, "--to", target.address, "--name", "orders"


def test_a_move_continues(brokers):
    source, target = brokers
    write(producer_of(source), range(30))
    create_group(source, "classic", "billing", ("orders", 0), 4)
    ends = replay_move(source, target)
    source.create_topic("other")
    assert "not part of this move, and not compared: other" in command("move", "verify", *ends, status=1)
    assert "10 records copied" in command("move", "run", "--once", "--topic", "orders", *ends)
    assert command("move", "verify", *ends).count("the same, 15 and 15 records") == 2
    assert "from 4 to 4" in command("move", "cutover", "billing", *ends)


@pytest.mark.parametrize(("count", "reason"), [(6, "fewer records"), (50, "differs between the clusters")])
def test_a_move_without_ids_does_not_continue_with_another_log(brokers, count, reason):
    write(producer_of(brokers[0]), range(100, 100 + count))
    assert reason in command("move", "run", "--once", *replay_move(*brokers), status=1)
    assert len(brokers[1].records("orders")) == 20


@pytest.mark.parametrize("is_finished", [True, False])
def test_a_backup_continues_and_restores(brokers, tmp_path, is_finished):
    source, target = brokers
    write(producer_of(source), range(20))
    folder = shutil.copytree(DATA / "released-backup", tmp_path / "backup")
    with Server() as server:
        if not is_finished:
            (folder / "complete.json").unlink()
            shutil.rmtree(folder / "records/orders/1")
            assert "Saved 20 records" in command(
                "backup", folder, "-b", source.address, "--coordination", server.address
            )
        command("restore", folder, "-b", target.address, "--coordination", server.address, "--yes")
        assert server.tree()["/note"] == "a\u2028b".encode()
    assert target.records("orders") == source.records("orders")
    assert target.groups()["billing"].offsets == {("orders", 0): 4}
