"""The entry point of the container image as a process, with variables as compose files have them."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import contextmanager
from pathlib import Path

from tests.support.interop.peers import free_port
from tests.support.kafka import kraft_logs
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

ENTRYPOINT = REPOSITORY / "deploy/container/entrypoint.py"
LIMIT_S = 120


def answer_of(port: int, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError:
        return 0, ""


def test_the_image_with_the_variables_of_others(tmp_path: Path) -> None:
    """The example of Apache Kafka's image for one broker, and a server without any variable but its directory."""
    port, admin, zookeeper_port, zookeeper_admin = (free_port() for _ in range(4))
    broker = {
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_LISTENERS": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://localhost:9093",
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://127.0.0.1:{port}",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
        "KAFKA_ZOOKEEPER_CONNECT": f"127.0.0.1:{zookeeper_port}",
        "KAFKA_LOG_DIRS": str(tmp_path / "kafka"),
        "KAFKA_ADMIN_SERVER_PORT": str(admin),
        "KAFKA_ADMIN_SERVER_ADDRESS": "127.0.0.1",
    }
    extra = f"clientPort={zookeeper_port} clientPortAddress=127.0.0.1 admin.serverPort={zookeeper_admin}"
    server = dict.fromkeys(("ZOO_DATA_DIR", "ZOO_DATA_LOG_DIR", "ZOO_CONF_DIR"), str(tmp_path))
    server["ZOO_CFG_EXTRA"] = f"{extra} admin.serverAddress=127.0.0.1"
    processes = []
    try:
        for variables, health in ((server, zookeeper_admin), (broker, admin)):
            command = [sys.executable, str(ENTRYPOINT)]
            processes.append(subprocess.Popen(command, env={**os.environ, **variables}))
            wait_until(lambda health=health: answer_of(health, "/readyz") == (200, "ok\n"), "it is ready", LIMIT_S)
        assert "kafka_server_replicamanager_partitioncount" in answer_of(admin, "/metrics")[1]
        assert "Mode: standalone" in run(server, "zkServer.sh", "status").stdout
        assert run({}, "cub", "zk-ready", broker["KAFKA_ZOOKEEPER_CONNECT"], "60").returncode == 0
    finally:
        for process in reversed(processes):
            process.send_signal(signal.SIGTERM)
            assert process.wait(LIMIT_S) == 0


def test_a_shell_as_the_command() -> None:
    command = [sys.executable, str(ENTRYPOINT), "sh", "-c", "echo $KAFKA_BROKER_ID; exit 3"]
    environment = {**os.environ, "KAFKA_BROKER_ID": "1"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert (done.returncode, done.stdout) == (3, "1\n")


def run(variables, *command):
    command = [sys.executable, str(ENTRYPOINT), *command]
    environment = os.environ | variables
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT_S, check=False)


@contextmanager
def container(variables, log):
    with log.open("a") as output:
        process = subprocess.Popen([sys.executable, ENTRYPOINT], env=os.environ | variables, stderr=output)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        assert process.wait(LIMIT_S) == 0, log.read_text()


def node(directory, node_id, roles, listeners, voters):
    return {
        "KAFKA_NODE_ID": str(node_id),
        "KAFKA_PROCESS_ROLES": roles,
        "KAFKA_LISTENERS": ",".join(f"{name}://127.0.0.1:{port}" for name, port in listeners.items()),
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": ",".join(f"{voter}@127.0.0.1:{port}" for voter, port in voters.items()),
        "KAFKA_CONTROLLER_QUORUM_FETCH_TIMEOUT_MS": "30000",
        "KAFKA_BROKER_SESSION_TIMEOUT_MS": "30000",
        "KAFKA_LOG_DIRS": str(directory / str(node_id)),
        "KAFKA_ADMIN_SERVER_PORT": str(free_port()),
        "KAFKA_ADMIN_SERVER_ADDRESS": "127.0.0.1",
    }


def wait_for(variables, status):
    port = int(variables["KAFKA_ADMIN_SERVER_PORT"])
    wait_until(lambda: answer_of(port, "/readyz")[0] == status, f"/readyz responds with {status}", LIMIT_S)


def test_three_containers_with_bitnamis_users_are_one_cluster(tmp_path):
    voters, clients, log = {0: free_port(), 1: free_port()}, [free_port(), free_port()], tmp_path / "log"
    common = {
        "KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "INTERNAL",
        "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
        "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256",
        "KAFKA_CONTROLLER_PASSWORD": "hunter2-controller",
        "KAFKA_INTER_BROKER_PASSWORD": "hunter2-broker",
        "KAFKA_CLIENT_USERS": "app,other",
        "KAFKA_CLIENT_PASSWORDS": "hunter2-app,hunter2-other",
    }
    controller = common | node(tmp_path, 0, "controller", {"CONTROLLER": voters[0]}, voters)
    both = common | node(tmp_path, 1, "broker,controller", {"INTERNAL": clients[0], "CONTROLLER": voters[1]}, voters)
    broker = common | node(tmp_path, 2, "broker", {"INTERNAL": clients[1]}, voters)

    def login(mechanism, password, user="app"):
        path = tmp_path / "client.properties"
        path.write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n"
            f"sasl.username={user}\nsasl.password={password}"
        )
        return "--bootstrap-server", f"127.0.0.1:{clients[1]}", "--command-config", str(path)

    with container(controller, log):
        wait_for(controller, 503)
        with container(both, log) as process, container(broker, log):
            for variables in (controller, both, broker):
                wait_for(variables, 200)
            assert b"hunter2" not in Path(f"/proc/{process.pid}/cmdline").read_bytes()
            scram = login("SCRAM-SHA-512", "hunter2-app")
            assert run({}, "cub", "kafka-ready", "-b", scram[1], "-c", scram[3], "2", "60").returncode == 0
            assert run({}, "kafka-cluster.sh", "cluster-id", *scram).stdout == "Cluster ID: abcdefghijklmnopqrstuv\n"
            plain = login("PLAIN", "hunter2-app")
            assert "CurrentVoters: [0, 1]" in run({}, "kafka-metadata-quorum", *plain, "describe", "--status").stdout
            at_controller = ("--bootstrap-controller", f"127.0.0.1:{voters[0]}", *plain[2:], "describe", "--status")
            assert run({}, "kafka-metadata-quorum", *at_controller).returncode == 1
            login("PLAIN", "hunter2-controller", "controller_user")
            assert "CurrentVoters: [0, 1]" in run({}, "kafka-metadata-quorum", *at_controller).stdout
            assert run({}, "kafka-broker-api-versions", *login("PLAIN", "hunter2-other")).returncode == 1
        wait_for(controller, 503)
    assert "hunter2" not in log.read_text()


def test_a_volume_of_apache_kafka_needs_the_takeover(tmp_path):
    port, voters, data = free_port(), {1: free_port()}, tmp_path / "1"
    variables = node(tmp_path, 1, "broker,controller", {"PLAINTEXT": port, "CONTROLLER": voters[1]}, voters)
    kraft_logs.write_segment(data, [kraft_logs.VERSION, *kraft_logs.topic("orders")])
    kraft_logs.write_identity(data, 1)
    before = kraft_logs.file_contents(data)
    refused = run(variables)
    assert (refused.returncode, kraft_logs.file_contents(data)) == (1, before)
    assert "docker compose run --rm --no-deps SERVICE takeover" in refused.stderr
    done = run(variables, "takeover")
    assert done.returncode == 0, done.stderr
    with container(variables, tmp_path / "log"):
        wait_for(variables, 200)
        tool = ("/opt/kafka/bin/kafka-topics.sh", f"--bootstrap-server=127.0.0.1:{port}")
        assert run({}, *tool, "--list").stdout == "orders\n"
        assert "see `corral topic --help`" in run({}, *tool, "--create", "--topic", "orders").stderr
