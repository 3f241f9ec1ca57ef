"""Tiered storage and backups on a real S3 server: SeaweedFS."""

from __future__ import annotations

import io
import subprocess
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from corral.cli.main import corral
from corral.kafka.tiers.stores import StoreError, open_store
from corral.testing import Broker, Server
from tests.support.interop.object_store import KEY, empty_bucket
from tests.support.interop.peers import KAFKA_JARS, java
from tests.support.kafka.tiered_cluster import between, tiered_cluster
from tests.support.waiting import OUTSIDE_LIMIT_S, until, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.interop

VALUES = [b"%d " % number + bytes([97 + number % 26]) * 10_000 for number in range(2_000)]
SEGMENT_BYTES = 18_000_000
"""So large that segments are uploaded in parts and read in pieces."""


@pytest.fixture(scope="module")
def bucket(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with pytest.MonkeyPatch.context() as patch, empty_bucket("segments", tmp_path_factory.mktemp("s3"), patch) as name:
        yield name


def test_clients_read_from_an_object_store(tmp_path: Path, bucket: str) -> None:
    settings = {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.location": f"s3://{bucket}/old",
        "remote.log.manager.task.interval.ms": "200",
        "log.retention.check.interval.ms": "200",
        "log.initial.task.delay.ms": "0",
    }
    with (
        Broker(data_dir=tmp_path / "broker", properties=settings) as broker,
    ):
        broker.create_topic("t", remote_storage_enable=True, segment_bytes=SEGMENT_BYTES, local_retention_bytes=0)
        producer = Producer({"bootstrap.servers": broker.address, "enable.idempotence": True})
        for value in VALUES:
            producer.produce("t", value)
        assert not producer.flush(60)
        wait_until(
            lambda: len(list(tmp_path.glob("broker/**/t-0/*.log"))) == 1,
            "old segments are in the store",
            OUTSIDE_LIMIT_S,
        )
        consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "g", "auto.offset.reset": "error"})
        consumer.assign([TopicPartition("t", 0, 0)])
        found: list[bytes] = []
        while len(found) < len(VALUES):
            messages = consumer.consume(len(VALUES) - len(found), 1)
            assert not any(message.error() for message in messages)
            found += [message.value() for message in messages]
        consumer.close()
        assert found == VALUES
        command = [*java(KAFKA_JARS), "org.apache.kafka.tools.consumer.ConsoleConsumer"]
        options = ["--bootstrap-server", broker.address, "--topic", "t", "--from-beginning"]
        limit = ["--max-messages", str(len(VALUES))]
        printed = subprocess.run(
            [*command, *options, *limit], capture_output=True, check=True, timeout=OUTSIDE_LIMIT_S
        ).stdout
        assert printed.splitlines() == VALUES
        admin = AdminClient({"bootstrap.servers": broker.address})
        admin.delete_topics(["t"])["t"].result()
        store = open_store(f"s3://{bucket}/old")
        wait_until(
            lambda: not store.objects("t/"),
            "the store has nothing of the topic any more",
            60,
        )
        store.abandon_uploads("", int(time.time() * 1000))


async def test_a_rehearsal_and_a_takeover(tmp_path: Path, bucket: str) -> None:
    settings = {"remote_log_storage_location": f"s3://{bucket}/shared", "remote_log_manager_task_interval_ms": 300}
    async with (
        tiered_cluster(tmp_path / "a", **settings) as first,
        tiered_cluster(tmp_path / "b", **settings) as second,
    ):
        await first.create()
        await first.offload(5)
        assert await second.restore()
        await second.trim(4)
        await second.delete()
        assert await second.restore(take_over=True)
        second.model = between(first.model, 0, 4)
        await second.offload(3)
        await first.write(2)
        tier = (await first.leader()).remote_log
        await until(lambda: tier.extent.generation != 0)
        assert (await first.read(), await second.read()) == (first.model, second.model)


def test_one_of_several_writers_creates_an_object_in_an_empty_folder(bucket: str) -> None:
    store = open_store(f"s3://{bucket}/folder")
    store.put("", io.BytesIO())
    assert (store.is_empty(), store.objects("")) == (True, [])
    rival = open_store(f"s3://{bucket}/folder")

    def come_first(**_: object) -> None:
        assert rival.create("name", b"first")

    store._connect().meta.events.register("before-send.s3.PutObject", come_first)
    assert not store.create("name", b"second")
    assert store.create("name", b"first")


def respond(store, operation: str, status: int, body: str) -> list[object]:
    """Replace the server's responses to an operation. Returns the requests."""
    from botocore.awsrequest import AWSResponse

    requests = []

    def send(request: object, **_: object) -> AWSResponse:
        requests.append(request)
        return AWSResponse("", status, {}, SimpleNamespace(stream=lambda: [body.encode()]))

    store._connect().meta.events.register(f"before-send.s3.{operation}", send)
    return requests


@pytest.mark.parametrize(
    ("status", "body"),
    [
        (501, "<Error><Code>NotImplemented</Code></Error>"),
        (200, "<DeleteResult><Error><Key>single/name</Key><Code>InternalError</Code></Error></DeleteResult>"),
    ],
)
def test_objects_are_deleted_singly_if_need_be(bucket: str, status: int, body: str) -> None:
    store = open_store(f"s3://{bucket}/single")
    store.put("name", io.BytesIO(b"x"))
    respond(store, "DeleteObjects", status, body)
    store.delete(["name"])
    assert store.is_empty()


def test_the_settings_of_aws_tools(bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    credentials = tmp_path / "credentials"
    template = "[default]\naws_access_key_id={accessKey}\naws_secret_access_key={secretKey}\n"
    credentials.write_text(template.format(accessKey="revoked", secretKey="revoked"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(credentials))
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "7")
    monkeypatch.setattr("botocore.endpoint.time", SimpleNamespace(sleep=lambda _: None))
    store = open_store(f"s3://{bucket}/settings")
    with pytest.raises(StoreError, match="InvalidAccessKeyId"):
        store.objects("")
    credentials.write_text(template.format(**KEY))
    store.put("name", io.BytesIO(b"whole"))
    assert store.get("name") == b"whole"

    requests = respond(store, "GetObject", 503, "<Error><Code>SlowDown</Code></Error>")
    with pytest.raises(StoreError, match="SlowDown"):
        store.get("name")
    assert len(requests) == 7

    monkeypatch.setenv("AWS_ENDPOINT_URL", "127.0.0.1:1")
    with pytest.raises(StoreError, match="begins with http://"):
        open_store(f"s3://{bucket}").is_empty()


def run(*arguments: str, status: int = 0) -> str:
    result = CliRunner().invoke(corral, arguments)
    assert result.exit_code == status, result.output
    return result.output


def test_a_backup_in_an_object_store(bucket: str) -> None:
    place = f"s3://{bucket}/daily/1"
    with Server() as old, Server() as new:
        run("shell", "--server", str(old.address), "create", "/greeting", "hello")
        assert "intact" in run("backup", place, "--coordination", str(old.address))
        assert "choose another place" in run("backup", place, "--coordination", str(old.address), status=1)
        run("restore", place, "--coordination", str(new.address), "--yes")
        assert "hello" in run("shell", "--server", str(new.address), "get", "/greeting")
        assert "there is no backup" in run("restore", f"s3://{bucket}/x", "--coordination", str(new.address), status=1)
        assert "cannot list s3://other" in run("restore", "s3://other", "--coordination", str(new.address), status=1)
