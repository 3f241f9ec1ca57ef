"""Moves and restores beside registries that run, and with registries that are named by their URLs."""

from __future__ import annotations

import json

import pytest

from corral.schemas.registry import read_by_id, register
from corral.testing import Broker, SchemaRegistry
from tests.support.kafka.random_cluster import command
from tests.support.move.virtual import Producer
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def avro(name, *fields):
    return json.dumps({"type": "record", "name": name, "fields": [{"name": each, "type": "long"} for each in fields]})


def test_the_consumers_registry_decides(tmp_path):
    with (
        Broker() as old,
        SchemaRegistry(old.address) as ours,
        Broker() as new,
        SchemaRegistry(new.address) as theirs,
    ):
        register(theirs.url, "refunds-value", "Avro", avro("Refund", "cents", "order_id"))
        producer = Producer(old)
        for topic in ("orders", "later"):
            old.create_topic(topic)
            schema_id = register(ours.url, f"{topic}-value", "Avro", avro(topic, "order_id", "cents")).id
            producer.produce(topic, schema_id.to_bytes(5) + b"\x02\x8e\x4e")
        producer.flush()

        # The registry's topic has another name for all that these commands know.
        by_url = ["--schemas-topic", "none", "--from-registry", ours.url]
        assert "use: 2" in command("backup", tmp_path, "-b", old.address, "--topic=orders", "--topic=later", *by_url)
        restore = ["restore", tmp_path, "-b", new.address, "--yes"]
        assert "which is another schema" in command(*restore, "--topic=orders", status=1)
        assert "lacks" in command(*restore, "--topic=later", "--to-registry", theirs.url, status=1)
        command(*restore, "--topic=later", "--register-schemas")
        wait_until(lambda: "order_id" in read_by_id(theirs.url, 2)["schema"])
        assert register(theirs.url, "other-value", "Avro", '"long"').id == 3

        run = ["move", "run", "--once", "--from", old.address, "--to", new.address, "--topic=orders"]
        assert "which is another schema" in command(*run, *by_url, "--to-registry", theirs.url, status=1)
        # Both clusters share the old registry.
        assert "1 record copied" in command(*run, "--to-registry", ours.url)
