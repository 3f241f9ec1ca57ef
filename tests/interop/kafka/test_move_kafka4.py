"""A random cluster with every kind of group goes to Apache Kafka 4 and back: by move, and by backup and restore."""

from __future__ import annotations

import random

import pytest

from corral.testing import Broker
from tests.support.interop.kraft_broker import KraftBroker
from tests.support.kafka.random_cluster import KINDS, RandomCluster, command

pytestmark = pytest.mark.interop


def test_there_and_back(tmp_path):
    for name in ("store", "kafka"):
        (tmp_path / name).mkdir()
    tiers = {"remote_log_storage_system_enable": "true", "remote_log_storage_location": (tmp_path / "store").as_uri()}
    with (
        KraftBroker(tmp_path / "kafka") as kafka,
        Broker(log_retention_ms=-1, message_max_bytes=2_000_000, **tiers) as source,
        Broker() as target,
    ):

        def move(name, old, new):
            ends = ["--from", old.address, "--to", new.address, "--name", name, "--topic", f"{name}-*"]
            command("move", "run", "--once", *ends)
            command("move", "verify", *ends)
            command("move", "cutover", *(f"{name}-{kind}" for kind in KINDS), *ends)

        def back_up(name, old, new):
            topics = [f"--topic={topic}" for topic in cluster.settings]
            command("backup", tmp_path / name, "-b", old.address, *topics)
            command("restore", tmp_path / name, "-b", new.address, "--yes")

        for name, there, back in (("a", move, back_up), ("b", back_up, move)):
            # Kafka 4 takes no segment below 1 MiB.
            cluster = RandomCluster(source, name, random.Random(1), segment_bytes=1 << 20)
            cluster.write()
            cluster.write_at_limits()
            cluster.create_groups()
            there(name, source, kafka)
            back(name, kafka, target)
            cluster.check_copy(target, cluster.logs)
            cluster.check_groups(target, cluster.logs)
