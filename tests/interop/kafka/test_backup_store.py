"""``corral backup`` into an object store that speaks S3: SeaweedFS."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.testing import Server
from tests.support.interop.object_store import empty_bucket

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.interop


@pytest.fixture
def bucket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    with empty_bucket("backups", tmp_path, monkeypatch) as name:
        yield name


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
