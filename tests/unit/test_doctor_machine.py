"""The checks of ``corral doctor`` on systems other than Linux."""

from __future__ import annotations

import os

from corral.cli.doctor import machine
from corral.system import filesystem


def test_syncs_are_measured_as_servers_do_them_on_macos(tmp_path, monkeypatch):
    synced = []
    monkeypatch.delattr(os, "fdatasync")
    monkeypatch.setattr(filesystem, "FULL_SYNC", 51)
    monkeypatch.setattr(filesystem, "_sync_fully", lambda descriptor, _: synced.append(descriptor))
    machine.measure_sync_ms(tmp_path)
    assert synced
