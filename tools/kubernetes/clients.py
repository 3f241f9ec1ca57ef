"""How clients outside the cluster reach the release, and the checks that use them."""

from __future__ import annotations

import json
import ssl
import urllib.request

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient
from tests.support.console.visitor import Visitor
from tests.support.waiting import wait_until
from tools.kubernetes.node import ADDRESS, HOME, LIMIT_S

from corral.system.http.client import basic_authorization

TRUSTED = HOME / "trusted.crt"
ZOOKEEPER_PORT = 32181
_SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "number", "type": "long"}]})


def kafka_settings(user, password, trusted=TRUSTED):
    return {
        "bootstrap.servers": f"{ADDRESS}:31090",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(trusted),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": user,
        "sasl.password": password,
    }


def zookeeper_arguments(user, password):
    login = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
    return {"hosts": f"{ADDRESS}:{ZOOKEEPER_PORT}", "use_ssl": True, "ca": str(TRUSTED), "sasl_options": login}


def admin_password(release):
    return release.secret("shop-auth", "admin-password")


def metadata(settings):
    """The brokers and the topics that a new client sees, or the error with which its login or its handshake fails."""
    results = []

    def note_refusal(error):
        if error.name() in ("_AUTHENTICATION", "_SSL"):
            results.append(error.name())

    client = AdminClient(settings | {"log_level": 0, "error_cb": note_refusal})

    def has_result():
        try:
            results.append(client.list_topics(timeout=3))
        except KafkaException:
            client.poll(0)
        return results

    wait_until(has_result, "a broker responds", LIMIT_S)
    return results[-1]


def replicas_by_broker(release):
    cluster = metadata(kafka_settings("admin", admin_password(release)))
    partitions = [partition for topic in cluster.topics.values() for partition in topic.partitions.values()]
    return {broker: sum(broker in each.replicas for each in partitions) for broker in sorted(cluster.brokers)}


def write_megabytes(release, topic, count):
    errors = []
    producer = Producer(kafka_settings("admin", admin_password(release)) | {"log_level": 0})
    for _ in range(2 * count):
        producer.produce(topic, bytes(500_000), on_delivery=lambda error, _: errors.append(error))
    assert (producer.flush(LIMIT_S), any(errors)) == (0, False), errors


def register_schema(release):
    assert _request_registry(release, "/subjects/orders-value/versions", {"schema": _SCHEMA})["id"] == 1


def check_web_servers(release):
    """The registry has kept its schema, and the console reaches Kafka, the ensemble and the registry."""
    assert json.loads(_request_registry(release, "/schemas/ids/1")["schema"]) == json.loads(_SCHEMA)
    with release.forwarded("shop-console", 8090) as address:
        visitor = Visitor(f"https://{address}", ssl.create_default_context(cafile=TRUSTED))
        assert visitor.ask("GET", "kafka/overview")[0] == 401
        assert visitor.log_in("admin", admin_password(release)) == 200
        for path, text in (
            ("kafka/topics", "invoices"),
            ("kafka/subjects", "orders-value"),
            ("ensemble/overview", "'leader'"),
        ):
            wait_until(lambda path=path, text=text: text in str(visitor.ask("GET", path)), path, LIMIT_S)


def _request_registry(release, path, body=None):
    headers = {
        "Authorization": basic_authorization("admin", admin_password(release)),
        "Content-Type": "application/json",
    }
    with release.forwarded("shop-registry", 8081) as address:
        request = urllib.request.Request(f"https://{address}{path}", body and json.dumps(body).encode(), headers)
        context = ssl.create_default_context(cafile=TRUSTED)
        with urllib.request.urlopen(request, timeout=LIMIT_S, context=context) as response:
            return json.load(response)
