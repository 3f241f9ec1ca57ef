"""A topic as an Iceberg table in an object store that speaks S3: SeaweedFS."""

from __future__ import annotations

import json
import time

import boto3
import pytest
from click.testing import CliRunner
from confluent_kafka import Producer
from pyiceberg.table import StaticTable

from corral.cli.timeline.command import timeline
from corral.testing import Broker
from corral.timeline import datasources
from tests.support.interop.object_store import KEY, empty_bucket
from tests.support.stepped_clock import SteppedClock

pytestmark = pytest.mark.interop


def test_a_topic_becomes_a_table_on_s3(tmp_path, monkeypatch):
    home = tmp_path / "data"
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")

    def run(*arguments):
        result = CliRunner().invoke(timeline, [*arguments, "--data-dir", str(home)], catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.stdout

    def keys():
        return [each["Key"] for each in boto3.client("s3").list_objects_v2(Bucket="lake").get("Contents", ())]

    with empty_bucket("lake", tmp_path, monkeypatch), Broker() as broker:
        file = tmp_path / "clicks.toml"
        file.write_text(
            f'topic = "clicks"\nservers = "{broker.address}"\ntime = "at"\nrollup = false\ndimensions = "all"'
        )
        producer = Producer({"bootstrap.servers": broker.address})
        for numbers in (range(100), range(100, 200)):
            for number in numbers:
                producer.produce("clicks", json.dumps({"at": "2026-01-01T10:00:00Z", "number": number}))
            assert not producer.flush(60)
            run("run", str(file), "--once", "--warehouse", "s3://lake/tables")
        assert run("query", "--csv", "SELECT COUNT(*) AS n, SUM(number) AS s FROM clicks") == "n,s\n200,19900\n"
        assert not list(home.rglob("*.parquet"))
        assert not any(KEY["secretKey"].encode() in path.read_bytes() for path in home.rglob("*") if path.is_file())

        clock = SteppedClock(int(time.time()))
        with datasources.open_writer(home, "clicks", clock=clock) as writer:
            for _ in range(12):
                clock.sleep(3600)
                writer.commit()
            assert sum(key.endswith(".parquet") for key in keys()) == 3
            for _ in range(3):
                writer.delete_replaced(0)
        assert sum(key.endswith(".parquet") for key in keys()) == 1, "the merged files are deleted"

        endpoint = boto3.client("s3").meta.endpoint_url
        location = json.loads(run("status", "--json"))["metadataLocation"]
        table = StaticTable.from_metadata(location, {"s3.endpoint": endpoint, "s3.region": "us-east-1"})
        assert sorted(table.scan().to_arrow()["number"].to_pylist()) == list(range(200))
        run("delete", "clicks", "--yes")
        assert [key for key in keys() if not key.endswith("/")] == []
