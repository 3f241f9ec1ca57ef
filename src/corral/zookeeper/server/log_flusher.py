"""Brings the log's batches to the disk.

With the compiled module a thread of its own writes and syncs (``native/common/disk.c``). It does not need the GIL,
so nobody waits for anybody. Only where a new file is begun, or a file grows, a thread in Python does it.

Without the module there are three ways:

- *By the thread*: a worker thread writes and calls ``fdatasync``. A slow device holds up nothing else. But the event
  loop learns of the end late, because the thread must first win the interpreter's lock back.
- *By the thread, with the loop waiting*, for a client that writes alone. No other client has requests then, and to wait
  is quicker than to be called back. The loop waits for at most :data:`PATIENCE_S`, whatever the device does.
- *By the kernel*, for batches that follow each other closely: the loop writes into the page cache and asks the kernel
  to sync in the background (:mod:`corral.system.disk.kernel_sync`). At least every :data:`THREAD_EVERY_S` a batch
  goes by the thread, because a write into the page cache can block as well.

The last two are used only while the device is quick. A flush that took longer than :data:`QUICK_FLUSH_MS` ends them
until one by the thread is quick again.
"""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING, Final

from corral.system.disk.disk_thread import DiskThread
from corral.system.disk.filesystem import REAL
from corral.system.disk.kernel_sync import KernelSync
from corral.system.errors import StorageError, is_shortage
from corral.system.native import NATIVE

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from corral.system.host import Machine
    from corral.zookeeper.storage.txnlog import Batch, TxnLogWriter

log = logging.getLogger(__name__)

THREAD_EVERY_S: Final = 0.05
QUICK_FLUSH_MS: Final = 2.0
PATIENCE_S: Final = QUICK_FLUSH_MS / 1000
_RETRY_S: Final = 0.5
QUICK_BATCH_BYTES: Final = 256 * 1024
"""Larger batches take so long to write that the hand-over does not matter."""


class LogFlusher:
    """Makes batches durable, one at a time. ``failed`` is called, once, when the log cannot be written.

    ``is_lone`` says whether only one client has sent requests lately.
    """

    def __init__(
        self,
        txn_log: TxnLogWriter,
        loop: asyncio.AbstractEventLoop,
        machine: Machine,
        failed: Callable[[StorageError], None],
        is_lone: Callable[[], bool],
    ) -> None:
        self._txn_log = txn_log
        self._loop = loop
        self._failed = failed
        self._is_lone = is_lone
        self._worker = machine.worker("corral-log", loop)
        self._kernel: KernelSync | None = None
        self._batch: Batch
        self._done: Callable[[], None]
        self._failure: StorageError | None = None
        self._started_s = 0.0
        self._last_by_thread_s = -THREAD_EVERY_S
        self._last_count = 0
        self._is_device_quick = False
        self._can_be_quick = machine.filesystem is REAL and txn_log.force_sync
        self._disk: DiskThread | None = None
        self._disk_write: tuple[int, bytes, int]
        if self._can_be_quick and NATIVE is not None:
            self._disk = DiskThread()
            loop.add_reader(self._disk.descriptor, self._done_by_disk)
        elif self._can_be_quick:
            try:
                self._kernel = KernelSync()
                loop.add_reader(self._kernel.descriptor, self._synced_by_kernel)
            except (OSError, NotImplementedError) as error:
                log.info("the log is synced by a thread only: %s", error)
                self._kernel = None

    def write(self, batch: Batch, done: Callable[[], None]) -> None:
        """Call ``done`` on the loop once ``batch`` is on disk."""
        self._batch, self._done = batch, done
        is_single = batch.count == 1 == self._last_count
        self._last_count = batch.count
        if self._disk is not None and (write := self._txn_log.begin_write(batch)) is not None:
            self._disk_write = write
            self._disk.submit(*write)
            if is_single and self._is_device_quick and self._is_lone() and self._disk.wait(PATIENCE_S):
                self._done_by_disk()
            return
        now_s = self._loop.time()
        if self._is_device_quick and batch.size_bytes <= QUICK_BATCH_BYTES:
            if is_single:
                if self._is_lone():
                    self._last_by_thread_s = now_s
                    self._worker.submit_and_wait(self._write_batch, self._written, PATIENCE_S)
                    return
            elif now_s - self._last_by_thread_s < THREAD_EVERY_S and self._write_by_kernel(batch, now_s):
                return
        self._last_by_thread_s = now_s
        self._worker.submit(self._write_batch, self._written)

    def _write_batch(self) -> None:
        try:
            self._txn_log.write(self._batch)
        except StorageError as error:
            self._failure = error
        except Exception as error:
            # A bug. Without an end of this write, the server would accept more writes and answer none.
            log.exception("cannot write to the log")
            self._failure = StorageError(f"cannot be written: {error!r}", self._txn_log.directory)

    def _written(self) -> None:
        if self._failure is not None:
            self._failed(self._failure)
            return
        self._is_device_quick = self._can_be_quick and self._txn_log.last_sync_ms < QUICK_FLUSH_MS
        self._done()

    def _write_by_kernel(self, batch: Batch, now_s: float) -> bool:
        """Write, and let the kernel sync; False if the batch needs the thread."""
        if self._kernel is None:
            return False
        try:
            descriptor = self._txn_log.write_unsynced(batch)
        except StorageError as error:
            self._loop.call_soon(self._failed, error)
            return True
        if descriptor is None:
            return False
        self._started_s = now_s
        try:
            self._kernel.submit(descriptor)
        except OSError as error:
            log.info("the log is synced by a thread only: the kernel refuses to sync by itself: %s", error)
            self._close_kernel()
            self._worker.submit(self._sync_written, self._written)
        return True

    def _sync_written(self) -> None:
        try:
            self._txn_log.sync_written()
        except StorageError as error:
            self._failure = error

    def _synced_by_kernel(self) -> None:
        assert self._kernel is not None
        error = self._kernel.result()
        if error:
            self._failed(self._txn_log.sync_failed(OSError(error, os.strerror(error))))
            return
        took_ms = (self._loop.time() - self._started_s) * 1000
        self._txn_log.last_sync_ms = took_ms
        self._is_device_quick = took_ms < QUICK_FLUSH_MS
        self._done()

    def _done_by_disk(self) -> None:
        """The thread of the compiled module has written a batch."""
        assert self._disk is not None
        error, is_written, sync_ms = self._disk.result()
        if error is not None and is_shortage(error):
            # The batch is written again, because a failed sync may have dropped its pages.
            log.warning("cannot write to the log: %s; trying again", error.strerror)
            self._loop.call_later(_RETRY_S, self._write_again)
            return
        if error is not None:
            failed = self._txn_log.sync_failed if is_written else self._txn_log.write_failed
            self._failed(failed(error))
            return
        self._txn_log.last_sync_ms = sync_ms
        self._is_device_quick = self._txn_log.last_sync_ms < QUICK_FLUSH_MS
        self._done()

    def _write_again(self) -> None:
        if self._disk is not None:
            self._disk.submit(*self._disk_write)

    def _close_kernel(self) -> None:
        assert self._kernel is not None
        self._loop.remove_reader(self._kernel.descriptor)
        self._kernel.close()
        self._kernel = None

    def stop(self, timeout_s: float) -> bool:
        """Finish what was handed over; False if the device does not answer within ``timeout_s``."""
        finished = self._worker.stop(timeout_s)
        if self._disk is not None:
            finished = (not self._disk.busy or self._disk.wait(timeout_s)) and finished
            self._loop.remove_reader(self._disk.descriptor)
            self._disk.close()
            self._disk = None
        if self._kernel is not None:
            if self._kernel.busy:
                # Closing it would wait for the device.
                self._loop.remove_reader(self._kernel.descriptor)
                return False
            self._close_kernel()
        return finished
