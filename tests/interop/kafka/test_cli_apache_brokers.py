"""``corral topic`` and ``corral cluster status`` on a cluster of Apache's brokers."""

from __future__ import annotations

import json
import signal
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, SESSION_TIMEOUT_MS
from tests.support.interop.kafka_cluster import KafkaCluster
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.soak  # CI runs the commands against one of Apache's brokers in test_commands_kafka4.py.
def test_replicas_are_moved_and_missed(tmp_path: Path) -> None:
    with (
        Server(in_process=False) as zookeeper,
        KafkaCluster(
            zookeeper.address,
            tmp_path,
            [APACHE] * 2,
            default_replication_factor=2,
            zookeeper_session_timeout_ms=SESSION_TIMEOUT_MS,
        ) as cluster,
    ):

        def run(command: str) -> str:
            result = CliRunner().invoke(corral, [*command.split(), "-b", cluster.addresses])
            assert result.exit_code == 0, result.output
            return result.output

        def wait_for_status(text: str, status: int) -> None:
            """Each broker learns of a change in its own time."""

            def is_shown() -> bool:
                result = CliRunner().invoke(corral, ["cluster", "status", "-b", cluster.addresses])
                return result.exit_code == status and text in result.output

            wait_until(is_shown, text)

        def is_moved() -> bool:
            topic, *partitions = map(json.loads, run("topic describe t --json").splitlines())
            return topic["settings"] == {} and [sorted(each["replicas"]) for each in partitions] == [[0, 1], [0, 1]]

        run("topic create t -p 2 -r 1")
        run("topic reassign t -r 2 --throttle 1000000")
        wait_until(is_moved, "both brokers have the replicas, and the throttle is gone")
        run("topic elect t")
        wait_for_status("All is well: 2 brokers run", 0)
        cluster.brokers[1].end(signal.SIGTERM)
        wait_for_status("broker 1 is missing", 2)
        wait_for_status("2 partitions are below min.insync.replicas", 2)
