"""The record of the members in a data directory. Its format is that of version 0.1.0."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.system.disk.filesystem import FileSystem
from corral.zookeeper.quorum.configuration_files import ConfigurationFiles
from corral.zookeeper.quorum.ensemble import parse_ensemble

if TYPE_CHECKING:
    from pathlib import Path

STARTED_WITH = """server.1=127.0.0.1:4001:5001:participant
server.2=127.0.0.1:4002:5002:participant
version=0"""
COMMITTED = """server.1=127.0.0.1:4001:5001:participant
server.2=127.0.0.1:4002:5002:participant;0.0.0.0:2181
server.3=127.0.0.1:4003:5003:observer
version=1000001dc"""


def recall(directory: Path, started_with: str) -> object:
    return ConfigurationFiles(1, parse_ensemble(started_with), None, directory, FileSystem()).recall()


def test_record_that_an_older_version_wrote(tmp_path: Path) -> None:
    (tmp_path / "members").write_text(f"{COMMITTED}\n\n{STARTED_WITH}")
    assert recall(tmp_path, STARTED_WITH) == parse_ensemble(COMMITTED)
    # Server lines that a user has changed since then count more.
    assert recall(tmp_path, STARTED_WITH.replace("4002", "4009")) is None
