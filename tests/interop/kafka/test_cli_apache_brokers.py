"""``corral topic`` and ``corral cluster status`` on a cluster of Apache's brokers."""

from __future__ import annotations

import json
import signal
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, LIMIT_S
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.timeout(300)


def test_replicas_are_moved_and_missed(tmp_path: Path) -> None:
    with (
        Server(in_process=False) as zookeeper,
        KafkaCluster(
            zookeeper.address, tmp_path, [APACHE] * 2, default_replication_factor=2, min_insync_replicas=2
        ) as cluster,
    ):

        def run(command: str, status: int = 0) -> str:
            result = CliRunner().invoke(corral, [*command.split(), "-b", cluster.addresses])
            assert result.exit_code == status, result.output
            return result.output

        run("topic create t -p 2 -r 1")
        run("topic reassign t -r 2 --throttle 1000000")
        moved = [json.loads(line) for line in run("topic describe t --json").splitlines()]
        assert moved[0]["settings"] == {}
        assert [sorted(each["replicas"]) for each in moved[1:]] == [[0, 1], [0, 1]]
        run("topic elect t")
        assert "All is well: 2 brokers run" in run("cluster status")
        cluster.brokers[1].end(signal.SIGTERM)
        wait_until(lambda: "broker 1 is missing" in run("cluster status", status=2), "it is missed", LIMIT_S)
        assert "2 partitions are below min.insync.replicas" in run("cluster status", status=2)
