"""Kafka 4's tools say the same about one node before and after Corral takes it over."""

from __future__ import annotations

import re
import signal
import subprocess

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from tests.support.interop.kafka4_tools import Tools
from tests.support.interop.kafka_brokers import CORRAL, LIMIT_S
from tests.support.interop.kraft_broker import KraftBroker
from tests.support.kafka.kraft_logs import file_contents
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop

QUICK_SHARE_GROUPS = {
    "share_coordinator_state_topic_num_partitions": 1,
    "group_share_min_heartbeat_interval_ms": 500,
    "group_share_heartbeat_interval_ms": 500,
}
DESCRIBE_TOPIC = "TopicCommand {} --describe --topic t --partition-size-limit-per-response 2"
DESCRIBE_QUORUM = ("MetadataQuorumCommand {} describe --status", "MetadataQuorumCommand {} describe --replication")
BEFORE_UPGRADE = (
    DESCRIBE_TOPIC,
    # After the upgrade, Kafka's voters have directory ids.
    *DESCRIBE_QUORUM,
    "ConfigCommand {} --entity-type broker-loggers --entity-name 0 --alter --add-config root=WARN",
)
UPGRADE = "FeatureCommand {} upgrade --release-version 4.4"
DESCRIBE_FEATURES = "FeatureCommand {} describe"
CHANGING = re.compile(r"(Epoch|HighWatermark): +\d+|(?<=\t)\d\d+ *(?=\t)|(?<=LogEndOffset) +")


def dead_letters(tools, server, group):
    """What a share group writes for a record that it rejects, and for one whose deliveries it exhausts."""
    configs = "share.auto.offset.reset=earliest,share.delivery.count.limit=2,errors.deadletterqueue.topic.name=dlq."
    letters = []
    for kind, deliveries, copies in ("reject", 1, "true"), ("release", 2, "false"):
        name = f"{group}-{kind}"
        for command in (
            f"TopicCommand {server} --create --topic dlq.{name} --config errors.deadletterqueue.group.enable=true",
            (
                f"ConfigCommand {server} --alter --entity-type groups --entity-name {name}"
                f" --add-config {configs}{name},errors.deadletterqueue.copy.record.enable={copies}"
            ),
            f"consumer.ConsoleShareConsumer {server} --topic t --group {name} --{kind} --max-messages {deliveries}",
            (
                f"consumer.ConsoleConsumer {server} --topic dlq.{name} --partition 0 --offset earliest --max-messages 1"
                " --formatter-property print.headers=true --formatter-property print.key=true"
            ),
        ):
            status, output = tools.run(command)
            assert status == 0, output
        letters.append(output.replace(group, "GROUP"))
    return letters


def outputs(tools, server, controller):
    wait_until(lambda: tools.run(DESCRIBE_TOPIC.format(server)).output.count("Leader: 0") == 5)
    results = {f"{command} at the controller": tools.run(command.format(controller)) for command in DESCRIBE_QUORUM}
    results |= {command: tools.run(command.format(server)) for command in BEFORE_UPGRADE}
    results[UPGRADE] = tools.run(UPGRADE.format(controller))
    wait_until(lambda: "FinalizedVersionLevel: 0" not in tools.run(DESCRIBE_FEATURES.format(server)).output)
    results[DESCRIBE_FEATURES] = tools.run(DESCRIBE_FEATURES.format(server))
    results["features at the controller"] = tools.run(DESCRIBE_FEATURES.format(controller))
    assert {result.status for result in results.values()} == {0}, results
    for refused in "upgrade --release-version 4.0", "upgrade --feature unknown=1":
        status, output = tools.run(f"FeatureCommand {server} {refused}")
        assert (status, "Invalid update version" in output) == (1, True), output
    return {command: CHANGING.sub("N", result.output) for command, result in results.items()}


def test_one_node(tmp_path):
    with KraftBroker(tmp_path, **QUICK_SHARE_GROUPS) as node, Tools(tmp_path) as tools:
        server, controller = f"--bootstrap-server {node.address}", f"--bootstrap-controller {node.controller}"
        apache = node.command

        def take_over():
            node.end(signal.SIGTERM)
            result = CliRunner().invoke(corral, ["takeover", str(node.properties)])
            assert result.exit_code == 0, result.output

        # Until Corral has started, the way back is to start Apache Kafka again.
        assert (
            tools.run(f"TopicCommand {server} --create --topic t --partitions 5 --config retention.ms=-1").status == 0
        )
        take_over()
        node.start()
        expected = outputs(tools, server, controller)
        unknown = tools.run(f"ClusterTool unregister {server} --id 7")
        produced = CliRunner().invoke(corral, ["topic", "produce", "t", "-b", node.address], input="job\n")
        assert produced.exit_code == 0, produced.output
        letters = dead_letters(tools, server, "apache")
        assert "\tjob\n" in letters[0]
        # The takeover keeps this level.
        assert tools.run(f"FeatureCommand {server} disable --feature streams.version").status == 0
        take_over()
        node.command = CORRAL
        node.start()
        levels = tools.run(DESCRIBE_FEATURES.format(server)).output
        assert re.search(r"streams.version\s.*FinalizedVersionLevel: 0", levels)
        for command, output in outputs(tools, server, controller).items():
            assert output == expected[command], f"Corral:\n{output}Kafka:\n{expected[command]}"

        assert dead_letters(tools, server, "corral") == letters
        assert tools.run(f"ClusterTool unregister {server} --id 7") == unknown
        assert "Broker 0 is running" in tools.run(f"ClusterTool unregister {server} --id 0").output
        voter = "--controller-id 0 --controller-directory-id AAAAAAAAAAAAAAAAAAAAAA"
        for address in server, controller:
            assert "voters are static" in tools.run(f"MetadataQuorumCommand {address} remove-controller {voter}").output

        # Apache Kafka does not know this topic, and would set it aside.
        assert tools.run(f"TopicCommand {server} --create --topic new").status == 0
        node.end(signal.SIGTERM)
        before = file_contents(node.logs)
        refused = subprocess.run([*apache, node.properties], check=False, capture_output=True, timeout=LIMIT_S)
        assert refused.returncode == 1
        assert file_contents(node.logs) == before
