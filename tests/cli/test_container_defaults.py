"""In a container, which arguments a command gets that its user has left out."""

from __future__ import annotations

import click
import pytest

from corral.cli.main import corral
from corral.kafka.server.config import read
from corral.ops.container.broker import plan_broker
from corral.ops.container.defaults import VARIABLE, Defaults, write_broker_file, write_defaults


@pytest.mark.parametrize(
    ("line", "name", "expected"),
    [
        ("status", "arguments", "own.properties"),
        ("status --json", "arguments", "own.properties"),
        ("status --port 1", "arguments", None),
        ("safe-to-stop --wait 5", "arguments", "own.properties"),
        ("doctor", "target", "own.properties"),
        ("doctor other:9092", "properties", None),
        ("recover --new-cluster", "properties", "own.properties"),
        ("recover --data-dir other", "properties", None),
        ("tiers restore", "properties", "own.properties"),
        ("tiers restore orders", "topics", "orders"),
        ("tiers restore client.properties", "properties", "client.properties"),
        ("ensemble accept-loss", "directory", "snapshots"),
        ("purge -n 3", "log_directory", "logs"),
        ("topic create orders", "properties", "client.properties"),
        ("topic list -b localhost:9092", "properties", "client.properties"),
        ("topic list -b other:9092", "properties", None),
        ("topic list -X bootstrap.servers=other:9092", "properties", None),
        ("cluster status", "properties", "client.properties"),
        ("cluster status other:9092", "properties", None),
        ("backup folder --zookeeper other:2181", "properties", None),
        ("shell ls --zookeeper", "hosts", "own:9093"),
        ("shell --zookeeper other:2181 ls /", "client_configuration", None),
        ("stop", "arguments", None),
    ],
)
def test_a_command_is_for_the_container_unless_it_names_a_server(tmp_path, monkeypatch, line, name, expected):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("CORRAL_BOOTSTRAP", raising=False)
    monkeypatch.setenv(VARIABLE, "defaults.json")
    for directory in ("logs", "snapshots"):
        (tmp_path / directory).mkdir()
    for file in ("own.properties", "client.properties"):
        (tmp_path / file).touch()
    clients = [{"--command-config": "client.properties"}]
    clients.append({"--zookeeper": "own:9093", "--client-configuration": "client.properties"})
    write_defaults({VARIABLE: "defaults.json"}, Defaults("own.properties", ["logs", "snapshots"], clients))
    assert parsed(line)[name] == expected
    if expected == "client.properties" and "tiers" not in line:
        monkeypatch.setenv("CORRAL_BOOTSTRAP", "other:9092")
        assert parsed(line)[name] is None


def parsed(line):
    command, words = corral, line.split()
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    values = command.make_context("command", words).params.items()
    return {name: " ".join(map(str, v if isinstance(v, tuple) else filter(None, [v]))) or None for name, v in values}


def test_the_file_has_the_settings_of_the_variables(tmp_path):
    environment = {
        VARIABLE: str(tmp_path / "defaults.json"),
        "KAFKA_NODE_ID": "7",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "7@kafka:9093",
        "KAFKA_LOG_DIRS": str(tmp_path / "data"),
        "KAFKA_BROKER_RACK": "Zürich \\ 1\n2",
    }
    arguments = plan_broker(environment).arguments
    write_broker_file(environment, arguments)
    written, warnings = read(tmp_path / "server.properties")
    running = read(None, arguments.entries(environment)).config
    assert (written.texts | {"admin.server.port": "8080"}, warnings) == (running.texts, ())
    assert (tmp_path / "server.properties").stat().st_mode & 0o077 == 0
