"""What Helm makes of values, and what the servers make of the result, without a cluster."""

from __future__ import annotations

import json
from contextlib import nullcontext

import pytest
import yaml

from corral.ops.container import volumes
from corral.ops.pods.credentials import OWN_USERS
from corral.ops.pods.errors import FinalError
from corral.ops.pods.preflight import check_settings
from corral.ops.pods.settings import node_variables
from corral.version import __version__
from tests.support.container import broker_of
from tests.support.interop.kubernetes import CHART, RELEASE, helm, render

DIRECTORY_PROVIDER = "org.apache.kafka.common.config.provider.DirectoryConfigProvider"
OPEN = {"tls": {"enabled": False}, "auth": {"enabled": False}}


def test_the_chart_is_well_formed(tmp_path):
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == __version__
    done = helm(tmp_path, "lint", "--strict", CHART, values=OPEN)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"kafka": {"replica": 5}}, "'replica' not allowed"),
        ({"tls": {"enabled": "false"}}, "want boolean"),
        ({"kafka": {"replicas": 2}}, "at least kafka.voters"),
        ({"kafka": {"config": {"log.dirs": "/tmp"}}}, "the chart decides log.dirs"),
        ({"kafka": {"external": {"enabled": True, "host": "k{id}"}}}, "would let everybody in"),
        ({"ensemble": {"enabled": True, "config": {"server.4": "a:1:2"}}}, "the chart decides server.4"),
        ({"enabled": False}, "needs `condition"),
        ({"image": {"tag": 1.10}}, "want integer or string"),
        ({"kafka": {"idle": [3]}}, "there is no pod 3"),
        ({"auth": {"enabled": True}, "users": {"corral-jobs": {}}}, "corral-jobs belongs to the chart"),
    ],
)
def test_values_are_refused(tmp_path, values, message):
    assert message in helm(tmp_path, "template", RELEASE, CHART, values=OPEN | values).stderr


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_the_settings_of_each_node(tmp_path, is_dedicated):
    kafka = {
        "replicas": 4,
        "config": {"log.retention.ms": 604_800_000, "default.replication.factor": 2},
        "external": {"enabled": True, "type": "NodePort", "host": "k.example", "allowAnonymous": True},
    }
    objects = render(tmp_path, OPEN | {"kafka": kafka, "controller": {"dedicated": is_dedicated}})

    def config_of(component, ordinal):
        (container,) = objects["StatefulSet", f"shop-{component}"]["spec"]["template"]["spec"]["containers"]
        variables = {each["name"]: each.get("value", "") for each in container["env"]}
        variables |= {"HOSTNAME": f"shop-{component}-{ordinal}", "KAFKA_LOG_DIRS": str(tmp_path)}
        config, warnings = broker_of(variables | node_variables(variables, is_broker=component == "kafka"))
        assert not warnings
        return config

    for ordinal in (2, 3):
        config = config_of("kafka", ordinal)
        assert (config.node.node_id, config.node.is_controller) == (ordinal, ordinal == 2 and not is_dedicated)
        assert config.controller.default_replication_factor == 2
        (port,) = objects["Service", f"shop-external-{ordinal}"]["spec"]["ports"]
        assert f"EXTERNAL://k.example:{port['nodePort']}" in config.network.advertised_listeners
    if is_dedicated:
        assert config_of("controller", 2).node.node_id == 1002


def test_the_alerts_are_for_the_jobs_of_this_release(tmp_path):
    monitoring = {
        "prometheusOperator": True,
        "dashboard": True,
        "labels": {"a": "b"},
        "manualUrl": "https://m.example/",
    }
    objects = render(tmp_path, OPEN | {"monitoring": monitoring})
    monitor, alerts = objects["PodMonitor", "shop-servers"], objects["PrometheusRule", "shop-alerts"]
    assert monitor["metadata"]["labels"]["a"] == alerts["metadata"]["labels"]["a"] == "b"
    assert monitor["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"] == "corral/default/shop/kafka"
    for rule in alerts["spec"]["groups"][0]["rules"]:
        assert 'job=~"corral/default/shop/.*"' in rule["expr"]
        assert rule["labels"]["namespace"] == "default"
        assert rule["annotations"]["runbook_url"].startswith("https://m.example/operations/alerts.md#")
    (dashboard,) = objects["ConfigMap", "shop-dashboard"]["data"].values()
    assert json.loads(dashboard)["title"] == "Corral: Kafka"


def container_of(workload):
    return workload["spec"]["template"]["spec"]["containers"][0]


def variables_of(workload):
    return {each["name"]: each.get("value", "").replace("$$", "$") for each in container_of(workload)["env"]}


def test_ordinary_values_take_effect(tmp_path):
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    kafka = {
        "affinity": {"nodeAffinity": {"a": 1}, "podAntiAffinity": {preferred: [{"weight": 1}]}},
        "config": {"log.cleanup.policy": ["compact", "delete"], "num.partitions": None},
        "env": [{"name": "COUNT", "value": 20261230}],
        "podAnnotations": {"injected": False},
        "service": {"annotations": {"weight": 5}},
    }
    values = {"enabled": True, "commonLabels": {"team": 7}, "image": {"tag": 20261230, "registry": "r.example"}}
    objects = render(tmp_path, OPEN | values | {"kafka": kafka, "racks": {"topologyKey": "zone"}})
    assert {each["metadata"]["labels"]["team"] for each in objects.values()} == {"7"}
    brokers = objects["StatefulSet", "shop-kafka"]
    pod, variables = brokers["spec"]["template"], variables_of(brokers)
    assert (pod["metadata"]["labels"]["team"], pod["metadata"]["annotations"]["injected"]) == ("7", "false")
    assert "team" not in brokers["spec"]["selector"]["matchLabels"]
    assert container_of(brokers)["image"] == "r.example/corral:20261230"
    assert pod["spec"]["affinity"]["nodeAffinity"] == {"a": 1}
    assert [rule["weight"] for rule in pod["spec"]["affinity"]["podAntiAffinity"][preferred]] == [1, 100]
    assert (variables["COUNT"], variables["KAFKA_LOG_CLEANUP_POLICY"]) == ("20261230", "compact,delete")
    assert "KAFKA_NUM_PARTITIONS" not in variables
    assert objects["Service", "shop-kafka"]["metadata"]["annotations"] == {"weight": "5"}


def test_values_for_the_jobs_restart_no_server_and_rendering_is_stable(tmp_path):
    own = {"tls": {"existingSecret": "t"}, "auth": {"existingSecret": "a"}, "ensemble": {"enabled": True}}
    own["monitoring"] = {"prometheusOperator": True}
    kafka = {"replicas": 5, "idle": [0, 4], "balance": {"throttle": 10_000_000, "movesPerBroker": 1}}
    old, new = render(tmp_path, own), render(tmp_path, own | {"kafka": kafka, "topics": {"orders": {}}})
    for key in (("StatefulSet", "shop-kafka"), ("StatefulSet", "shop-ensemble")):
        assert old[key]["spec"]["template"] == new[key]["spec"]["template"]
    assert all(old[key] == new[key] for key in old if key[0] == "Secret")
    brokers = new["StatefulSet", "shop-kafka"]
    assert brokers["metadata"]["annotations"].items() >= {"corral/throttle": "10000000", "corral/idle": "0,4"}.items()
    super_users = variables_of(brokers)["KAFKA_SUPER_USERS"].split(";")
    assert sorted(super_users) == sorted(f"User:{user}" for user in OWN_USERS)
    (endpoint,) = new["PodMonitor", "shop-servers"]["spec"]["podMetricsEndpoints"]
    assert endpoint["authorization"]["credentials"] == {"name": "shop-metrics", "key": "token"}


MOUNTED = {
    "config": {"config.providers": "d", "config.providers.d.class": DIRECTORY_PROVIDER, "num.partitions": "${d:/m:n}"},
    "volumeMounts": [{"name": "m", "mountPath": "/m"}],
}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"kafka": {"external": {"enabled": True, "host": "k{id}"}}, "racks": {"topologyKey": "zone"}}, None),
        ({"kafka": MOUNTED}, None),
        ({"kafka": MOUNTED | {"env": [{"name": "KAFKA_NUM_IO_THREADS", "value": "x"}]}}, "num.io.threads=x"),
        ({"kafka": {"config": {"log.retention.hours": "7d"}}}, "kafka.config .* log.retention.hours: .* 7d"),
        ({"controller": {"dedicated": True, "config": {"ssl.client.auth": "x"}}}, "controller.config .*ssl.client"),
        ({"ensemble": {"enabled": True, "config": {"tickTime": "2s"}}}, "ensemble.config .* tickTime"),
    ],
)
def test_the_first_job_reads_the_settings_as_the_servers_will(tmp_path, monkeypatch, values, message):
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(volumes, "ROOT", tmp_path)
    variables = variables_of(render(tmp_path, {"ensemble": {"enabled": True}} | values)["Job", "shop-drain"])
    warnings = []
    with pytest.raises(FinalError, match=message) if message else nullcontext():
        check_settings(variables, warnings.append)
    assert message or len(warnings) == (values["kafka"] is MOUNTED), warnings
