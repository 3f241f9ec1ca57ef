"""What is in deploy/: the entrypoint of the container image, the units of systemd, and the example for Kubernetes."""

from __future__ import annotations

import importlib.util
import os
import shutil
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

import click
import kubernetes_validate
import pytest
import yaml

from corral.cli.servers.broker_options import broker_options
from corral.zookeeper.server.config import read
from tests.support.interop.peers import free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.kafka.server.config import Reading

DEPLOY = REPOSITORY / "deploy"
ENTRYPOINT = DEPLOY / "container/entrypoint.py"
LIMIT_S = 60


def load_entrypoint() -> Any:
    spec = importlib.util.spec_from_file_location("entrypoint", ENTRYPOINT)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


entrypoint = load_entrypoint()


def manifests(name: str) -> Iterator[dict[str, Any]]:
    yield from yaml.safe_load_all((DEPLOY / f"kubernetes/{name}.yaml").read_text())


def environment_of(name: str, pod: str) -> dict[str, str]:
    """The variables that Kubernetes gives a container of a StatefulSet."""
    (pods,) = (each["spec"]["template"]["spec"] for each in manifests(name) if each["kind"] == "StatefulSet")
    (container,) = pods["containers"]
    found = {"HOSTNAME": pod, "POD_NAME": pod}
    for each in container["env"]:
        if "value" in each:
            found[each["name"]] = each["value"].replace("$(POD_NAME)", pod)
    return found


def answer_of(port: int, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError:
        return 0, ""


@pytest.mark.parametrize("name", ["coordination", "brokers"])
def test_manifests_are_valid(name: str) -> None:
    for each in manifests(name):
        kubernetes_validate.validate(each, "1.31", strict=True)


def test_pods_of_the_coordination_service(tmp_path: Path) -> None:
    environment = environment_of("coordination", "corral-coordination-2")
    entrypoint.write_number(tmp_path, environment)
    configuration = tmp_path / "zoo.cfg"
    lines = entrypoint.configuration_lines(tmp_path, tmp_path / "none", environment)
    configuration.write_text("\n".join(lines))
    reading = read(configuration, arguments=(), environment={})
    assert (reading.config.server_id, len(reading.config.quorum.members)) == (3, 3)
    admin = reading.config.admin
    assert (reading.config.client_port, admin.is_enabled) == (2181, False)
    assert (admin.exports_metrics, admin.metrics_http_port) == (True, 8080)
    lines = entrypoint.configuration_lines(tmp_path, tmp_path, environment | {"ZOO_ADMINSERVER_ENABLED": "true"})
    configuration.write_text("\n".join(lines))
    admin = read(configuration, arguments=(), environment={}).config.admin
    assert (admin.is_enabled, admin.port, admin.exports_metrics) == (True, 8080, False)


def broker_of(environment: dict[str, str], *own: str) -> Reading:
    """The configuration that `corral broker` reads when the entrypoint starts it."""
    readings = []
    command = click.command()(broker_options(lambda request: readings.append(request.read())))
    arguments = entrypoint.with_variables(list(own), environment) if own else entrypoint.broker_arguments(environment)
    with mock.patch.dict(os.environ, environment):
        command.main(arguments, standalone_mode=False)
    return readings[0]


def test_pods_of_brokers(tmp_path: Path) -> None:
    environment = environment_of("brokers", "corral-broker-1") | {"KAFKA_LOG_DIRS": str(tmp_path)}
    # Kubernetes adds these for a service that is called kafka.
    links = {"KAFKA_PORT": "tcp://10.0.0.1:9092", "KAFKA_PORT_9092_TCP_PORT": "9092", "KAFKA_SERVICE_HOST": "10.0.0.1"}
    reading = broker_of(environment | links)
    assert reading.warnings == ()
    assert reading.config.network.advertised_listeners == "PLAINTEXT://corral-broker-1.corral-brokers:9092"
    assert reading.config.controller.default_replication_factor == 3
    assert reading.config.broker_id == 1
    assert reading.config.internal_topics.offsets_topic_replication_factor == 3
    # Other containers get an id from the cluster, and keep it.
    assert "broker.id=-1" in entrypoint.broker_arguments({**environment, "HOSTNAME": "1c5e0a"})
    (tmp_path / "meta.properties").touch()
    assert "broker.id=-1" in entrypoint.broker_arguments(environment)


def test_names_of_variables() -> None:
    given = {"KAFKA_CFG_LOG_DIRS": "/a", "KAFKA_A__B___C": "d", "KAFKA_HEAP_OPTS": "-Xmx1g", "KAFKA_JMX_PORT": "1"}
    assert entrypoint.kafka_variables(given) == {"log.dirs": "KAFKA_CFG_LOG_DIRS", "a_b-c": "KAFKA_A__B___C"}


def test_listeners_that_are_only_advertised(tmp_path: Path) -> None:
    """As in compose files for Confluent's image."""
    given = {
        "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092",
        "KAFKA_LOG_DIRS": str(tmp_path),
    }
    config = broker_of(given).config
    assert config.network.listeners == "PLAINTEXT://0.0.0.0:29092,PLAINTEXT_HOST://0.0.0.0:9092"
    assert config.internal_topics.offsets_topic_replication_factor == 3
    given["KAFKA_ADVERTISED_LISTENERS"] = "PLAINTEXT://example.org:30001"
    assert broker_of(given).config.network.listeners == "PLAINTEXT://0.0.0.0:30001"
    # A port that the container's host maps to another one.
    given["KAFKA_LISTENERS"] = "PLAINTEXT://0.0.0.0:9092"
    assert broker_of(given).config.network.listeners == "PLAINTEXT://0.0.0.0:9092"


def test_secrets_are_not_arguments(tmp_path: Path) -> None:
    (tmp_path / "credentials").write_text("hunter2\n")
    given = {
        "KAFKA_LOG_DIRS": str(tmp_path),
        "KAFKA_SSL_KEYSTORE_FILENAME": "broker.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "credentials",
        "KAFKA_SSL_KEY_PASSWORD": "hunter2",
        "KAFKA_UNKNOWN": "hunter2",
        "KAFKA_CONFIG_PROVIDERS": "env",
        "KAFKA_CONFIG_PROVIDERS_ENV_CLASS": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "KAFKA_SSL_TRUSTSTORE_PASSWORD": "${env:PASSWORD}",
        "PASSWORD": "hunter2",
        "CLUSTER_ID": "5L6g3nShT-eMCtK--X86sw",
    }
    given |= entrypoint.store_variables(given, tmp_path)
    assert "hunter2" not in " ".join(entrypoint.broker_arguments(given))
    config, warnings = broker_of(given)
    assert "variable KAFKA_UNKNOWN: unknown key unknown is ignored" in warnings
    assert "hunter2" not in str(warnings)
    tls = config.tls
    assert {tls.ssl_keystore_password, tls.ssl_key_password, tls.ssl_truststore_password} == {"hunter2"}
    assert (tls.ssl_keystore_location, config.cluster_id) == (str(tmp_path / "broker.jks"), given["CLUSTER_ID"])
    assert config.internal_topics.offsets_topic_replication_factor == 1


@pytest.mark.parametrize(
    ("given", "files", "message"),
    [
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:9093,2@b:9093"}, [], "set KAFKA_ZOOKEEPER_CONNECT"),
        ({"KAFKA_CLIENT_PASSWORDS": "hunter2"}, [], "KAFKA_CLIENT_PASSWORDS is for Bitnami's image"),
        ({"KAFKA_LOG_DIRS": "/a,/b"}, [], "several directories"),
        ({}, ["meta.properties"], "has the logs of a broker of a cluster"),
        ({"KAFKA_ZOOKEEPER_CONNECT": "a:1"}, ["kafka/meta.properties", "version-2/log.1"], "its own coordination"),
    ],
)
def test_a_broker_does_not_start_as_something_else(
    tmp_path: Path, given: dict[str, str], files: list[str], message: str
) -> None:
    for name in files:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    with pytest.raises(SystemExit, match=message):
        entrypoint.broker_arguments({"KAFKA_LOG_DIRS": str(tmp_path), **given})


def test_variables_of_other_images_for_zookeeper(tmp_path: Path) -> None:
    given = {
        "ZOO_DATA_DIR": str(tmp_path),
        "ZOO_DATA_LOG_DIR": str(tmp_path),
        "ZOO_CONF_DIR": str(tmp_path / "none"),
        "ZOOKEEPER_SERVER_ID": "2",
        "ZOOKEEPER_CLIENT_PORT": "22181",
        "ZOOKEEPER_SERVERS": "127.0.0.1:2888:3888;127.0.0.2:2888:3888;127.0.0.3:2888:3888",
        "ZOOKEEPER_SERVICE_HOST": "10.0.0.1",
    }
    path = entrypoint.write_configuration(given)
    assert path.stat().st_mode & 0o777 == 0o600
    config = read(path, arguments=(), environment={}).config
    assert (config.server_id, len(config.quorum.members), config.client_port) == (2, 3, 22181)
    for name in ("ZOO_ENABLE_AUTH", "ZOOKEEPER_SSL_OCPS", "ZOOKEEPER_GROUPS", "ZOOKEEPER_DATA_DIR", "ZOO_SERVERS"):
        with pytest.raises(SystemExit, match=name):
            entrypoint.in_official_names({name: "yes"})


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
    }
    extra = f"clientPort={zookeeper_port} clientPortAddress=127.0.0.1 admin.serverPort={zookeeper_admin}"
    server = {"ZOO_DATA_DIR": str(tmp_path), "ZOO_CONF_DIR": str(tmp_path), "ZOO_CFG_EXTRA": extra}
    processes = []
    try:
        for variables, health in ((server, zookeeper_admin), (broker, admin)):
            command = [sys.executable, str(ENTRYPOINT)]
            processes.append(subprocess.Popen(command, env={**os.environ, **variables}))
            wait_until(lambda health=health: answer_of(health, "/readyz") == (200, "ok\n"), "it is ready", LIMIT_S)
        assert "kafka_server_replicamanager_partitioncount" in answer_of(admin, "/metrics")[1]
    finally:
        for process in reversed(processes):
            process.send_signal(signal.SIGTERM)
            assert process.wait(LIMIT_S) == 0


def test_systemd_is_told(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(str(tmp_path / "notify"))
        supervisor.settimeout(LIMIT_S)
        environment = {**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify"), "WATCHDOG_USEC": "200000"}
        command = [sys.executable, "-m", "corral", "server", "--port", "0", "--data-dir", str(tmp_path / "data")]
        process = subprocess.Popen(command, env=environment)
        assert [supervisor.recv(100) for _ in range(3)] == [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"]
        process.send_signal(signal.SIGTERM)
        while (state := supervisor.recv(100)) != b"STOPPING=1":
            assert state == b"WATCHDOG=1"
        assert process.wait(LIMIT_S) == 0


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd")
def test_units_are_valid(tmp_path: Path) -> None:
    for unit in (DEPLOY / "systemd").glob("*.service"):
        text = unit.read_text().replace("/opt/corral/bin/corral", sys.executable)
        (tmp_path / unit.name).write_text(text)
    units = sorted(map(str, tmp_path.iterdir()))
    assert len(units) == 2
    result = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units], capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")


def server_settings(directory: Path, **variables: str) -> dict[str, str]:
    """The zoo.cfg that the entrypoint writes."""
    places = {"ZOO_DATA_DIR": str(directory), "ZOO_CONF_DIR": str(directory / "conf")}
    lines = entrypoint.write_configuration(places | variables).read_text().splitlines()
    return dict(line.split("=", 1) for line in lines)


def test_confluents_variables_for_zookeeper_are_followed(tmp_path: Path) -> None:
    secure = {"ZOOKEEPER_SECURE_CLIENT_PORT": "2182"}
    settings = server_settings(
        tmp_path,
        **secure,
        ZOOKEEPER_SSL_KEYSTORE_PASSWORD="two words",
        ZOOKEEPER_AUTH_PROVIDER_SASL="a.B",
        ZOOKEEPER_CLIENT_PORT_ADDRESS="127.0.0.1",
        ZOOKEEPER_AUTOPURGE_PURGE_INTERVAL="1",
        ZOOKEEPER_SSL_HOSTNAME_VERIFICATION="false",
        ZOOKEEPER_ADMIN_ENABLE_SERVER="false",
    )
    assert settings.items() >= {
        ("secureClientPort", "2182"),
        ("ssl.keyStore.password", "two words"),
        ("authProvider.sasl", "a.B"),
        ("clientPortAddress", "127.0.0.1"),
        ("autopurge.purgeInterval", "1"),
        ("ssl.hostnameVerification", "false"),
        ("admin.enableServer", "false"),
        ("metricsProvider.httpPort", "8080"),  # for the health check
    }
    assert "clientPort" not in settings
    assert server_settings(tmp_path, **secure, ZOOKEEPER_SERVERS="a:1:2")["server.1"] == "a:1:2"
    assert server_settings(tmp_path, **secure, ZOOKEEPER_CLIENT_PORT="3")["clientPort"] == "3"
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf/zoo.cfg").touch()
    with pytest.raises(SystemExit, match="ZOOKEEPER_SECURE_CLIENT_PORT is not followed, because"):
        server_settings(tmp_path, **secure)


def test_the_client_port_of_a_server(tmp_path: Path) -> None:
    assert server_settings(tmp_path, ZOO_PORT_NUMBER="2182")["clientPort"] == "2182"
    # Kubernetes sets this for a service that is called zookeeper-client.
    assert server_settings(tmp_path, ZOOKEEPER_CLIENT_PORT="tcp://10.0.0.1:2181")["clientPort"] == "2181"


def test_the_defaults_of_bitnamis_chart_are_accepted(tmp_path: Path) -> None:
    given = {
        "KAFKA_CFG_ZOOKEEPER_CONNECT": "zookeeper",
        "KAFKA_CFG_LOG_DIRS": str(tmp_path),
        "KAFKA_LOG_DIR": "/opt/bitnami/kafka/logs",
        "KAFKA_ZOOKEEPER_PROTOCOL": "PLAINTEXT",
        "KAFKA_CLIENT_USERS": "",
        "KAFKA_CFG_AUTHORIZER_CLASS_NAME": "",
        "KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true",
        "KAFKA_CFG_SUPER_USERS": "User:admin",
    }
    assert broker_of(given).config.storage.directories == (tmp_path,)
    with pytest.raises(SystemExit, match="use KAFKA_LOG_DIRS"):
        entrypoint.broker_arguments({"KAFKA_LOG_DIR": "/a"})


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"ZOO_SERVERS": "server.1=a:1:2", "KAFKA_BROKER_ID": "1"}, "name `server` or `broker`"),
        ({"KAFKA_LISTENERS": "PLAINTEXT://:1", "KAFKA_CFG_LISTENERS": "SSL://:1"}, "different values"),
    ],
)
def test_variables_that_contradict_each_other(variables: dict[str, str], message: str) -> None:
    with pytest.raises(SystemExit, match=message):
        entrypoint.role_of(variables)


def test_variables_count_beside_a_file(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("zookeeper.connect=a:1\nnum.partitions=2\nbroker.id=7\n")
    given = {"KAFKA_NUM_PARTITIONS": "3", "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer"}
    config = broker_of(given, str(file)).config
    assert (config.broker_id, config.controller.num_partitions, config.admin.admin_server_port) == (7, 3, 8080)
    assert config.authorizer.authorizer_class_name is not None
    file.write_text("zookeeper.connect=a:1\nadmin.server.port=1\n")
    assert broker_of({}, str(file)).config.admin.admin_server_port == 1


def test_a_shell_as_the_command() -> None:
    command = [sys.executable, str(ENTRYPOINT), "sh", "-c", "echo $KAFKA_BROKER_ID; exit 3"]
    environment = {**os.environ, "KAFKA_BROKER_ID": "1"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert (done.returncode, done.stdout) == (3, "1\n")


def test_a_volume_where_only_another_image_looks(tmp_path: Path) -> None:
    with mock.patch.dict(entrypoint.OTHER_PLACES, broker={str(tmp_path): "mount it elsewhere"}):
        entrypoint.refuse_other_places("broker", {"KAFKA_CFG_LOG_DIRS": f"{tmp_path}/data"})
        with pytest.raises(SystemExit, match="mount it elsewhere"):
            entrypoint.refuse_other_places("broker", {})
