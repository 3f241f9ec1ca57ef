"""Confluent's stock file and variables, and ``corral registry --check``."""

import json
import os
import subprocess
import sys

import pytest
import requests
from click.testing import CliRunner
from confluent_kafka import Producer

from corral.cli.container.main import main
from corral.cli.main import corral
from corral.ops.container.registry import registry_arguments, registry_entries
from corral.ops.container.variables import role_of
from corral.registry.config import read_config
from corral.schemas.registry import register
from corral.system.settings.errors import ConfigError
from corral.testing import SchemaRegistry, StartError
from tests.support.quorum.ensembles import free_ports
from tests.support.waiting import wait_until

KEYS = "_dek_registry_keys"
SECRET = "metadata.encoder.secret=REPLACE_ME_WITH_HIGH_ENTROPY_STRING"
EXTENSION = "resource.extension.class=io.confluent.dekregistry.DekRegistryResourceExtension"
ENCODED = {"properties": {"owner": "AWx1Y2s=", "__enc__": "true"}, "sensitive": ["owner"]}


def write(kafka, topic, *records):
    if topic not in kafka.broker.topics():
        kafka.broker.create_topic(topic, cleanup_policy="compact")
    producer = Producer({"bootstrap.servers": kafka})
    for key, value in records:
        producer.produce(topic, value and json.dumps(value), json.dumps(key))
    assert not producer.flush(60)


def version(subject, number, schema_id, **fields):
    key = {"keytype": "SCHEMA", "subject": subject, "version": number, "magic": 1}
    return key, schema_id and {"id": schema_id, "schema": '"int"', **fields}


def check(*words, status=None):
    result = CliRunner().invoke(corral, ["registry", "--check", *map(str, words)], catch_exceptions=False)
    assert status in (None, result.exit_code), result.output
    return result.output


def test_the_stock_file_starts_unless_something_is_encrypted(kafka, tmp_path):
    def start(*lines):
        (file := tmp_path / "f").write_text("\n".join(["listeners=http://0.0.0.0:8081", "debug=false", *lines]))
        with SchemaRegistry(kafka, properties=file):
            pass

    write(kafka, KEYS, ({"name": "old"}, {"kms": "a"}), ({"name": "old"}, None))
    start(SECRET, EXTENSION)
    write(kafka, KEYS, ({"name": "new"}, {"kms": "a"}))
    with pytest.raises(StartError, match=r"line 4: resource\.extension\.class .* has 1 encryption keys"):
        start(SECRET, EXTENSION)
    write(kafka, "_schemas", version("s", 1, 1, metadata=ENCODED))
    with pytest.raises(StartError, match=r"line 3: metadata\.encoder\.secret .* 1 schemas"):
        start(SECRET)
    start()
    with pytest.raises(ConfigError, match=r"line 3: resource.*\n.*line 4: ssl\.client\.auth"):
        start(f"{EXTENSION},com.example.Security", "ssl.client.auth=true")


@pytest.mark.slow
def test_the_check_lists_what_would_not_work_and_writes_nothing(kafka, tmp_path):
    assert "does not exist" in check("-b", kafka, status=1)
    assert not kafka.broker.topics()
    write(kafka, "_schemas", ({"keytype": "NOOP", "magic": 0}, None))
    assert "has no schema" in check("-b", kafka, status=1)
    write(
        kafka,
        "_schemas",
        version("fine", 1, 1, metadata={"properties": {"confluent:version": "1"}}),
        ({"keytype": "CONTEXT", "tenant": "default", "context": ".left"}, {"context": ".left"}),
        version(":.left:s", 1, 1),
        version(":.left:s", 1, None),
    )
    assert check("-b", kafka, status=0).endswith("1 subject, 1 version, 0 errors, 0 warnings\n")
    write(
        kafka,
        "_schemas",
        version(":.other:s", 1, 1),
        version("broken", 1, 2, schema="message {", schemaType="PROTOBUF", deleted=True),
        version("broken", 2, 3, schema='"R"', references=[{"name": "R", "subject": "absent", "version": 1}]),
        version("described", 1, 4, metadata={"properties": {"owner": "ada"}}),
        version("described", 2, 5, metadata=ENCODED),
        version("ruled", 1, 6, ruleSet={"domainRules": [{"name": "encrypt"}]}),
        version("twice", 1, 1, schema='"long"'),
        ({"keytype": "CONFIG", "subject": "grouped"}, {"compatibilityGroup": "major", "validateFields": False}),
        ({"keytype": "MODE", "subject": "linked"}, {"mode": "FORWARD"}),
    )
    write(kafka, KEYS, ({"name": "k"}, {"kms": "a"}))
    (file := tmp_path / "f").write_text(f"kafkastore.bootstrap.servers={kafka}\nauthentication.method=BASIC\n{SECRET}")
    before = kafka.broker.topics(), kafka.broker.records("_schemas")
    *rows, totals = map(json.loads, check(file, "--json", status=1).splitlines())
    assert [(row["kind"], row["subject"], row["version"]) for row in rows] == [
        ("configuration", None, None),
        ("encryption-keys", None, None),
        ("context", ":.other:s", 1),
        ("schema", "broken", 1),
        ("schema", "broken", 2),
        ("metadata", "described", 1),
        ("encoded-metadata", "described", 2),
        ("metadata", "described", 2),
        ("setting", "grouped", None),
        ("mode", "linked", None),
        ("rules", "ruled", 1),
        ("record", "twice", 1),
    ]
    assert totals == {"kind": "totals", "records": 14, "subjects": 4, "versions": 6, "errors": 11, "warnings": 1}
    assert (kafka.broker.topics(), kafka.broker.records("_schemas")) == before


@pytest.mark.kafka(transaction_state_log_replication_factor=3)
def test_the_check_knows_what_the_cluster_needs(kafka):
    kafka.broker.create_topic("schemas")
    write(kafka, "schemas", version("s", 1, 1))
    output = check("-b", kafka, "--schemas-topic", "schemas", status=1)
    assert "retention would delete" in output
    assert "transaction.state.log.replication.factor=3 brokers, and 1 run" in output


@pytest.mark.kafka(authorizer_class_name="kafka.security.authorizer.AclAuthorizer", allow_everyone_if_no_acl_found=True)
def test_the_check_knows_what_the_user_may_not_do(kafka):
    def reserve(*resource):
        words = ["acl", "add", "--allow-principal", "User:other", "--operation", "All", *resource, "-b", kafka]
        assert CliRunner().invoke(corral, words).exit_code == 0

    write(kafka, "_schemas", version("s", 1, 1))
    reserve("--transactional-id", "corral-registry-_schemas")
    wait_until(lambda: "lacks the ACL Write on the transactional id" in check("-b", kafka))
    reserve("--topic", "_schemas")
    wait_until(lambda: "Error: cannot read _schemas" in check("-b", kafka))


def test_variables_of_images():
    def read(**variables):
        entries = registry_entries({f"SCHEMA_REGISTRY_{name}": value for name, value in variables.items()})
        return read_config(None, None, {}, entries)

    brokers = {"KAFKA_BROKERS": "PLAINTEXT://broker:1"}
    config = read(**brokers, PORT="tcp://10.0.0.1:8081", HEAP_OPTS="-Xmx1g", REGISTRY_ALLOWANONYMOUS="true")
    assert (config.kafka.bootstrap_servers, config.http.address, config.http.port) == ("broker:1", "0.0.0.0", 8081)
    assert (config.http.allows_anonymous, config.warnings) == (True, ())
    for name in ("AUTHENTICATION_METHOD", "KAFKA_SASL_USERS", "KAFKASTORE_BOOTSTRAP_SERVERS", "MODE_MUTABILITY"):
        with pytest.raises(ConfigError, match=f"SCHEMA_REGISTRY_{name}"):
            read(**brokers, **{name: "other"})


@pytest.mark.slow
def test_a_registry_runs_on_variables_and_has_a_port_for_probes(kafka):
    (port,) = free_ports(1)
    variables = {
        "SCHEMA_REGISTRY_HOST_NAME": "registry",
        "SCHEMA_REGISTRY_LISTENERS": "http://127.0.0.1:0",
        "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": f"PLAINTEXT://{kafka}",
        "SCHEMA_REGISTRY_KAFKASTORE_TOPIC": "schemas",
    }
    words = [sys.executable, "-m", "corral", "registry", "--from-environment", f"--probe-port={port}"]
    with subprocess.Popen(words, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert register(process.stdout.readline().split()[-1], "s", "Avro", '"int"').id == 1
            for path, status in (("readyz", 200), ("subjects", 404)):
                assert requests.get(f"http://127.0.0.1:{port}/{path}", timeout=60).status_code == status
        finally:
            process.terminate()
    assert (process.returncode, list(kafka.broker.topics())) == (0, ["schemas"])


@pytest.mark.parametrize("words", [[], ["/etc/confluent/docker/run"], ["registry"]])
def test_the_image_starts_a_registry_for_its_variables(words, monkeypatch):
    variables = {"SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": "broker:1", "SCHEMA_REGISTRY_OPTS": "-Da=b"}
    monkeypatch.setattr(os, "environ", variables)
    monkeypatch.setattr(os, "execv", lambda _, command: sys.exit(" ".join(command)))
    monkeypatch.setattr(sys, "argv", ["entrypoint.py", *words])
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    with pytest.raises(SystemExit, match=r" corral registry --from-environment --probe-port=8080$"):
        main()
    assert variables["KAFKA_OPTS"] == "-Da=b"
    assert role_of(variables | {"KAFKA_BROKER_ID": "1"}) == "broker"
    assert role_of(variables | {"ZOO_MY_ID": "1"}) == role_of(variables | {"ZOO_TICK_TIME": "500"}) == "server"
    assert role_of(variables | {"ZOOKEEPER_SERVICE_HOST": "10.0.0.1"}) == "registry"


def test_the_variables_of_services_and_clients_configure_no_registry():
    variables = {"SCHEMA_REGISTRY_KAFKA_BROKERS_SERVICE_HOST": "10.0.0.1", "SCHEMA_REGISTRY_PORT": "tcp://10.0.0.2:1"}
    variables |= {"SCHEMA_REGISTRY_HOST": "registry", "SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO": "a:b"}
    assert (role_of(variables), registry_arguments(variables)) == ("server", [])
