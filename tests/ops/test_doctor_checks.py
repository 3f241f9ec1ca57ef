"""Single checks of ``corral doctor``, without a server."""

from __future__ import annotations

import os

from corral.ops.doctor import coordination, machine
from corral.system.disk import filesystem
from corral.zookeeper.server.config import from_properties


def test_syncs_are_measured_as_servers_do_them_on_macos(tmp_path, monkeypatch):
    synced = []
    monkeypatch.delattr(os, "fdatasync")
    monkeypatch.setattr(filesystem, "FULL_SYNC", 51)
    monkeypatch.setattr(filesystem, "_sync_fully", lambda descriptor, _: synced.append(descriptor))
    machine.measure_sync_ms(tmp_path)
    assert synced


def test_an_open_quorum_port_behind_a_closed_client_port(tmp_path):
    def problems(**settings):
        members = {f"server.{n}": f"127.0.0.1:{n}1:{n}2" for n in (1, 2, 3)}
        limits = {"tickTime": "2000", "initLimit": "5", "syncLimit": "2"}
        config = from_properties({"dataDir": str(tmp_path), "clientPort": "1", **limits, **members, **settings})
        return " ".join(finding.problem for finding in coordination._check_settings(config))

    (tmp_path / "myid").write_text("1")
    assert "members of the ensemble need not" not in problems()
    assert "members of the ensemble need not" in problems(
        **{"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"}
    )
