"""The limits of containers and systemd units."""

import os

import pytest

from corral.system import cgroups
from corral.system.host import Machine
from corral.system.memory import memory_limit_bytes

V1 = "5:memory:/docker/a\n4:cpu,cpuacct:/docker/a\n0::/"


@pytest.mark.parametrize(
    ("memberships", "files", "cores", "memory"),
    [
        ("0::/", {"cpu.max": "max 100000", "memory.max": "max"}, 8, None),
        ("0::/", {"cpu.max": "150000 100000", "memory.max": "4096"}, 2, 4096),
        ("0::/a.slice/b.service", {"a.slice/b.service/cpu.max": "50000 100000", "a.slice/memory.max": "99"}, 1, 99),
        ("0::/a/b", {"a/b/cpu.max": "600000 100000", "a/cpu.max": "300000 100000", "c/memory.max": "1"}, 3, None),
        (V1, {"cpu/cpu.cfs_quota_us": "400000", "cpu/cpu.cfs_period_us": "100000"}, 4, None),
        (V1, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 8, None),
        (V1, {"memory/docker/a/memory.limit_in_bytes": "7"}, 8, 7),
        ("", {"cpu.max": "", "memory.max": ""}, 8, None),
    ],
)
def test_the_smallest_limit_counts(tmp_path, monkeypatch, memberships, files, cores, memory):
    monkeypatch.setattr(cgroups, "_MOUNT", tmp_path)
    monkeypatch.setattr(cgroups, "_MEMBERSHIPS", tmp_path / "memberships")
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(8), raising=False)
    unlimited = memory_limit_bytes()
    for name, text in {"memberships": memberships, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert (Machine().cores(), memory_limit_bytes()) == (cores, memory or unlimited)
