"""An object store that speaks S3, for one test: SeaweedFS."""

from __future__ import annotations

import json
import signal
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING

from tests.support.interop.peers import PEERS, free_port
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    import pytest

WEED = PEERS / "seaweedfs/bin/weed"
KEY = {"accessKey": "test-key", "secretKey": "test-secret"}


@contextmanager
def empty_bucket(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A bucket. The environment says how to reach it, as for AWS's tools."""
    import boto3
    from botocore.exceptions import BotoCoreError, ClientError

    users = tmp_path / "users.json"
    users.write_text(json.dumps({"identities": [{"name": "test", "credentials": [KEY], "actions": ["Admin"]}]}))
    data = tmp_path / "store"
    data.mkdir()
    port = free_port()
    # By default a gRPC port is 10,000 above its HTTP port, where another process may have it.
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")]
    ports = [f"-{name}={free_port()}" for name in (*names, "s3.port.grpc", "s3.port.iceberg")]
    command = [str(WEED), "server", f"-dir={data}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", *ports]
    command += ["-master.telemetry=false", "-volume.max=500"]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(
            [*command, "-s3", f"-s3.port={port}", f"-s3.config={users}"], stdout=log, stderr=subprocess.STDOUT
        )
    for variable, value in {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": KEY["accessKey"],
        "AWS_SECRET_ACCESS_KEY": KEY["secretKey"],
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_DEFAULT_REGION": "us-east-1",
    }.items():
        monkeypatch.setenv(variable, value)

    def create() -> bool:
        try:
            boto3.client("s3").create_bucket(Bucket=name)
        except (BotoCoreError, ClientError):
            return False
        return True

    try:
        wait_until(create, "the store takes a bucket", OUTSIDE_LIMIT_S)
        yield name
    finally:
        process.send_signal(signal.SIGKILL)
        process.wait()
