"""A real Kafka 4 cluster is taken over while its clients keep running, and then moved back to Apache Kafka."""

from __future__ import annotations

import re
import signal
import subprocess
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from tests.support.interop.java_programs import compiled
from tests.support.interop.kafka4_tools import JARS
from tests.support.interop.kafka_brokers import CORRAL, LIMIT_S, KafkaBroker
from tests.support.interop.kraft_broker import JAVA, KraftBroker
from tests.support.interop.peers import LOOPBACK, free_port
from tests.support.kafka.kraft_logs import file_contents
from tests.support.nodes import AUTHORIZER

pytestmark = pytest.mark.interop

CLUSTER_ID = "dGFrZW92ZXItY2x1c3Rlcg"
SCRAM = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="admin-secret";'
PROPERTIES = """\
process.roles=broker,controller
node.id={node_id}
controller.quorum.bootstrap.servers={controllers}
controller.listener.names=CONTROLLER
listeners=CLIENTS://{address},CONTROLLER://{controller}
advertised.listeners=CLIENTS://{address},CONTROLLER://{controller}
listener.security.protocol.map=CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
inter.broker.listener.name=CLIENTS
sasl.enabled.mechanisms=SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256
listener.name.clients.scram-sha-256.sasl.jaas.config={scram}
sasl.mechanism.controller.protocol=PLAIN
listener.name.controller.sasl.enabled.mechanisms=PLAIN
listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\
  username="admin" password="controller-secret" user_admin="controller-secret";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin
delegation.token.secret.key=token-secret
log.dirs={logs}
min.insync.replicas=2
auto.create.topics.enable=false
offsets.topic.num.partitions=3
transaction.state.log.num.partitions=3
share.coordinator.state.topic.num.partitions=3
group.initial.rebalance.delay.ms=0
group.streams.initial.rebalance.delay.ms=0
group.consumer.min.heartbeat.interval.ms=500
group.consumer.heartbeat.interval.ms=500
group.share.min.heartbeat.interval.ms=500
group.share.heartbeat.interval.ms=500
group.streams.min.heartbeat.interval.ms=500
group.streams.heartbeat.interval.ms=500
log.cleaner.dedupe.buffer.size=2097152
metadata.log.max.record.bytes.between.snapshots=3000
controller.quorum.fetch.timeout.ms=30000
offsets.commit.timeout.ms=30000
broker.session.timeout.ms=30000
initial.broker.registration.timeout.ms=240000
"""


def formatted_nodes(directory):
    """Three combined nodes with a dynamic quorum."""
    controllers = {node_id: f"{LOOPBACK}:{free_port()}" for node_id in (1, 2, 3)}
    voters = ",".join(f"{node_id}@{address}:dm90ZXItZGlyZWN0b3J5{node_id}A" for node_id, address in controllers.items())
    nodes = []
    for node_id, controller in controllers.items():
        (directory / str(node_id)).mkdir()
        node = KafkaBroker((*JAVA, "kafka.Kafka"), "", directory / str(node_id))
        node.properties.write_text(
            PROPERTIES.format(
                node_id=node_id,
                controllers=",".join(controllers.values()),
                controller=controller,
                address=node.address,
                scram=SCRAM,
                logs=node.logs,
            )
        )
        options = ("--initial-controllers", voters, "--add-scram", "SCRAM-SHA-256=[name=admin,password=admin-secret]")
        command = (*JAVA, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", node.properties, *options)
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        nodes.append(node)
    return nodes


def start_together(nodes):
    """No node is ready before a majority runs."""
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_until_ready()


def run(*arguments, status=0):
    result = CliRunner().invoke(corral, list(map(str, arguments)))
    assert result.exit_code == status, result.output
    return result.output


def take_over(nodes):
    first, *others = nodes
    assert "Stop the whole cluster" in run("takeover", first.properties, status=1)
    first.end(signal.SIGTERM)
    assert "not Corral's runs at" in run("takeover", first.properties, status=1)
    for node in others:
        node.end(signal.SIGKILL)

    before = file_contents(first.logs)
    refused = subprocess.run([*CORRAL, first.properties], check=False, capture_output=True, text=True, timeout=LIMIT_S)
    assert refused.returncode == 1
    assert "corral takeover" in refused.stderr
    assert "ACLs: 4, SCRAM users: 2, quotas: 1, delegation tokens: 1" in run("takeover", "--dry-run", first.properties)
    assert file_contents(first.logs) == before
    assert any(path.suffix == ".checkpoint" and int(path.name[:20]) for path in before)

    for node in nodes:
        run("takeover", node.properties)
        node.command = CORRAL
    start_together(nodes)


def move_back(servers, login, apache):
    clusters = ("--from", servers, "--from-config", login, "--to", apache)
    old, new = ("--bootstrap-server", servers, "--command-config", login), ("--bootstrap-server", apache)
    run("topic", "produce", "app-small", login, *old)
    run("config", "alter", "--group", "idle", "--set", "share.auto.offset.reset=earliest", *old)
    run("config", "alter", "--all-brokers", "--set", "log.retention.ms=-1", "--set", "num.io.threads=9", *old)
    run("acl", "add", "--allow-principal", "User:ops", "--operation", "Describe", "--cluster", *old)
    run("move", "run", "--once", *clusters)
    report = run("move", "metadata", *clusters)
    for line in (
        "Copied: log.retention.ms=-1 of all brokers",
        "Copied: share.auto.offset.reset=earliest of group idle",
        "Not copied: num.io.threads of all brokers",
        "Not copied: SCRAM-SHA-256 user admin",
        "Not copied: delegation token ",
    ):
        assert line in report
    run("move", "verify", *clusters)
    run("move", "cutover", "app-classic", "app-consumer", "--wait", LIMIT_S, *clusters)
    # The groups continue with the records that they have not read.
    for group in "app-classic", "app-consumer":
        assert run("topic", "consume", "app-small", "--group", group, *new) == login.read_text()
    assert re.search(r"retention\.ms\W+-1", run("topic", "describe", "app-out", *new))
    assert "earliest" in run("config", "describe", "--group", "idle", *new)
    for listing in ("acl", "list", "--json"), ("quota", "list", "--json"):
        assert sorted(run(*listing, *new).splitlines()) == sorted(run(*listing, *old).splitlines()) != []


def test_a_transactional_application_continues(tmp_path):
    nodes = formatted_nodes(tmp_path)
    servers = ",".join(node.address for node in nodes)
    command = [*compiled("KafkaTakeover", JARS), servers]
    with ExitStack() as stack:
        for node in nodes:
            stack.push(node)
        start_together(nodes)
        clients = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=tmp_path)
        )
        stack.callback(clients.kill)
        assert clients.stdout.readline() == "? take over\n"
        take_over(nodes)
        apache_metadata = [file_contents(node.logs / "__cluster_metadata-0") for node in nodes]
        results = clients.communicate("done\n")[0].splitlines()
        assert [line.split()[0] for line in results] == ["ok"] * 6, "\n".join(results)
        assert "already taken over" in run("takeover", nodes[0].properties)
        assert [file_contents(node.logs / "__cluster_metadata-0") for node in nodes] == apache_metadata

        # The way back.
        login = tmp_path / "admin.properties"
        login.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={SCRAM}\n")
        (tmp_path / "new").mkdir()
        settings = {"authorizer_class_name": AUTHORIZER.partition("=")[2], "super_users": "User:ANONYMOUS"}
        apache = stack.enter_context(KraftBroker(tmp_path / "new", **settings))
        move_back(servers, login, apache.address)
