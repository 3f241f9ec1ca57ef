"""Which way the batches of the log take to the disk, also with a device that hangs or a kernel that refuses."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from pathlib import Path

import pytest

from corral.system.disk.kernel_sync import KernelSync
from corral.system.errors import StorageError
from corral.system.host import Machine
from corral.system.workers import ThreadWorker
from corral.zookeeper.server import log_flusher
from corral.zookeeper.server.log_flusher import LogFlusher
from corral.zookeeper.storage.txnlog import TxnLogWriter, read_from
from tests.support.zookeeper.log_entries import set_data


class Flushing:
    """A flusher of a log, whose batches the test makes."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.log = TxnLogWriter(directory)
        self.failures: list[StorageError] = []
        self.zxid = 0
        self.flusher = LogFlusher(
            self.log, asyncio.get_running_loop(), Machine(), self.failures.append, is_lone=lambda: True
        )

    def begin(self, count: int = 1, size: int = 0) -> asyncio.Event:
        """Write so many entries; the event is set when they are on disk."""
        for _ in range(count):
            self.zxid += 1
            self.log.append(self.zxid, set_data(self.zxid).ljust(size))
        done = asyncio.Event()
        batch = self.log.take()
        assert batch is not None
        self.flusher.write(batch, done.set)
        return done

    async def write(self, count: int = 1, size: int = 0) -> None:
        async with asyncio.timeout(60):
            await self.begin(count, size).wait()

    def close(self) -> None:
        assert self.flusher.stop(60)
        self.log.close()
        assert [zxid for zxid, _ in read_from(self.directory, 0)] == list(range(1, self.zxid + 1))


@pytest.fixture
def in_python(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_flusher, "NATIVE", None)


@pytest.fixture
def any_device_is_quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_flusher, "QUICK_FLUSH_MS", 60_000)
    monkeypatch.setattr(log_flusher, "PATIENCE_S", 60)


@pytest.mark.usefixtures("any_device_is_quick")
async def test_the_loop_waits_for_the_write_of_a_client_that_writes_alone(tmp_path: Path) -> None:
    flushing = Flushing(tmp_path)
    await flushing.write()
    # The first one has shown that the device is quick.
    assert flushing.begin().is_set()
    flushing.close()


@pytest.mark.usefixtures("any_device_is_quick", "in_python")
async def test_a_device_that_hangs_holds_up_only_the_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flushing = Flushing(tmp_path)
    await flushing.write()
    hangs = threading.Event()
    write = flushing.log.write
    monkeypatch.setattr(flushing.log, "write", lambda batch: (hangs.wait(60), write(batch)))
    monkeypatch.setattr(log_flusher, "PATIENCE_S", 0.001)
    done = flushing.begin()
    await asyncio.sleep(0)
    assert not done.is_set()
    hangs.set()
    async with asyncio.timeout(60):
        await done.wait()
    flushing.close()


@pytest.mark.usefixtures("any_device_is_quick", "in_python")
def test_a_kernel_that_refuses_to_sync_leaves_it_to_the_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Linux before 4.18 knows the call, but not its request to sync."""
    refusals: list[int] = []

    def refuse(self: KernelSync, descriptor: int) -> None:
        refusals.append(descriptor)
        raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))

    async def scenario() -> None:
        flushing = Flushing(tmp_path)
        if flushing.flusher._kernel is None:
            pytest.skip("this kernel cannot sync by itself")
        for _ in range(5):
            await flushing.write(3)
        assert len(refusals) == 1
        assert flushing.failures == []
        flushing.close()

    monkeypatch.setattr(KernelSync, "submit", refuse)
    monkeypatch.setattr(log_flusher, "THREAD_EVERY_S", 60)
    asyncio.run(scenario())


async def test_a_log_is_whole_after_its_old_pages_were_dropped(tmp_path: Path) -> None:
    flushing = Flushing(tmp_path)
    while flushing.log.size_bytes < 11 << 20:
        await flushing.write(60, size=16 << 10)
    flushing.close()


async def test_a_worker_reports_each_job_once_whoever_stops_waiting_first() -> None:
    worker = ThreadWorker("test", asyncio.get_running_loop())
    reported: list[int] = []
    for number in range(300):
        worker.submit_and_wait(lambda: None, lambda number=number: reported.append(number), 0.00001)
    ended = asyncio.Event()
    worker.submit(lambda: None, ended.set)
    async with asyncio.timeout(60):
        await ended.wait()
    assert sorted(reported) == list(range(300))
    assert worker.stop(60)
