"""Machines that are not like ours: macOS, small limits, file systems and processes that cannot do everything."""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import socket
import ssl
import struct
import sys
from pathlib import Path

import pytest

from corral.system.disk import filesystem
from corral.system.disk.filesystem import REAL, sync_path
from corral.system.disk.kernel_sync import KernelSync
from corral.system.disk.lock import DirectoryLock
from corral.system.errors import DirectoryInUseError
from corral.system.tls.transport import shake_hands

FULL_SYNC = 51
"""F_FULLFSYNC of macOS."""


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The calls that bring data to the disk, as macOS has them."""
    calls: list[str] = []
    monkeypatch.delattr(os, "fdatasync")
    monkeypatch.setattr(filesystem, "FULL_SYNC", FULL_SYNC)
    monkeypatch.setattr(fcntl, "fcntl", lambda descriptor, request: calls.append(f"fcntl {request}"))
    monkeypatch.setattr(os, "fsync", lambda descriptor: calls.append("fsync"))
    return calls


def test_on_macos_the_drive_empties_its_cache(tmp_path: Path, synced: list[str]) -> None:
    descriptor = REAL.create(tmp_path / "log")
    REAL.sync_data(descriptor)
    REAL.close(descriptor)
    REAL.sync_directory(tmp_path)
    assert synced == ["fcntl 51", "fcntl 51"]


def test_on_macos_a_network_file_system_is_synced_as_far_as_it_can(
    tmp_path: Path, synced: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(descriptor: int, request: int) -> None:
        raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    descriptor = REAL.create(tmp_path / "log")
    REAL.sync_data(descriptor)
    REAL.close(descriptor)
    assert synced == ["fsync"]


def test_on_macos_a_broker_is_not_kept_out_by_its_own_lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def conflict(descriptor: int, operation: int) -> None:
        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "lockf", conflict)
    with DirectoryLock(tmp_path, keeps_out_java=True), pytest.raises(DirectoryInUseError):
        DirectoryLock(tmp_path, keeps_out_java=True)


async def test_on_macos_a_reset_before_the_handshake_closes_the_socket() -> None:
    class Reset(socket.socket):
        def setsockopt(self, *arguments: object) -> None:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))

    with Reset() as connected:
        with pytest.raises(ConnectionResetError):
            await shake_hands(connected, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), 30)
        assert connected.fileno() == -1


def fail_fsync(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def fail(descriptor: int) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", fail)
    monkeypatch.setattr(filesystem, "_unsynced_devices", set())


def test_a_file_system_that_cannot_sync_directories_is_named_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    fail_fsync(monkeypatch, errno.EINVAL)
    with caplog.at_level(logging.WARNING):
        REAL.sync_directory(tmp_path)
        REAL.sync_directory(tmp_path)
    (record,) = caplog.records
    assert "cannot sync directories" in record.message


def test_a_disk_that_fails_to_sync_a_directory_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_fsync(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        REAL.sync_directory(tmp_path)


def test_all_names_that_lead_to_a_new_directory_are_synced(tmp_path: Path) -> None:
    directories: list[Path] = []

    class Recording(filesystem.FileSystem):
        def sync_directory(self, path: Path) -> None:
            directories.append(path)

    new = tmp_path / "a" / "b"
    recording = Recording()
    recording.make_directory(new)
    sync_path(new, recording)
    assert directories[:2] == [tmp_path / "a", tmp_path]


def test_the_kernel_does_not_sync_for_a_32_bit_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """``uname`` names the kernel's architecture, whose numbers of calls mean something else there."""
    size = struct.calcsize
    monkeypatch.setattr(struct, "calcsize", lambda layout: 4 if layout == "P" else size(layout))
    with pytest.raises(OSError, match="64-bit"):
        KernelSync()
