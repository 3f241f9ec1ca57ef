"""A member in a process of its own, so that load on the broker beside it cannot cause an election.

The node sends the pickled settings. The member responds with None or the error of its start; a StorageError comes as
its arguments. After that the node sends single bytes: 0 for a clean stop, and 1, which the member's event loop echoes.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import pickle
import socket
from typing import TYPE_CHECKING, Final

from corral.system import timeouts
from corral.system.errors import StorageError
from corral.system.paired_child import PairedChild, start_child

if TYPE_CHECKING:
    from corral.node.member_settings import MemberSettings

log = logging.getLogger(__name__)

_PING_S: Final = 1.0
_MISSED_PINGS_WARNING: Final = 5
_MISSED_PINGS_MAX: Final = 60
"""Intervals are counted, not seconds, so that a pause of the whole machine does not end the node."""


class MemberProcess:
    """See :class:`corral.system.program.Program`."""

    def __init__(self, settings: MemberSettings) -> None:
        self.stopped = asyncio.Event()
        self.failed: StorageError | None = None
        self._settings = settings
        self._process: PairedChild | None = None
        self._watch: asyncio.Task[None] | None = None
        self._is_stopping = False

    async def start(self) -> None:
        """Return when the member listens. Raises StorageError, OSError, ConfigError."""
        self._process = await start_child("corral.node.member_main", self._connect)
        started: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()
        self._watch = asyncio.create_task(self._follow(self._reader, started))
        request = pickle.dumps((self._settings, logging.getLevelName(logging.getLogger().level)))
        self._writer.write(len(request).to_bytes(4) + request)
        try:
            error = await asyncio.shield(started)
        except asyncio.CancelledError:
            await self.stop()
            raise
        if error is not None:
            await self.stop()
            raise error

    async def _connect(self, end: socket.socket) -> None:
        self._reader, self._writer = await asyncio.open_connection(sock=end)

    async def _follow(self, reader: asyncio.StreamReader, started: asyncio.Future[Exception | None]) -> None:
        assert self._process is not None
        with contextlib.suppress(OSError, EOFError):
            size = int.from_bytes(await reader.readexactly(4))
            error = pickle.loads(await reader.readexactly(size))
            started.set_result(StorageError(*error) if isinstance(error, tuple) else error)
            await self._ping_until_closed(reader, self._process)
        status = await asyncio.to_thread(self._process.wait)
        if status or not self._is_stopping:
            self.failed = StorageError(
                f"the controller's process has ended with status {status}", self._settings.directory
            )
        if not started.done():
            started.set_result(self.failed)
        elif started.result() is None and self.failed is not None:
            log.critical("the node stops: %s", self.failed)
        self._writer.close()
        self.stopped.set()

    async def _ping_until_closed(self, reader: asyncio.StreamReader, process: PairedChild) -> None:
        """Kill a member that hangs. The node then ends as after a crash of the member, and can be restarted."""
        missed = 0
        while missed < _MISSED_PINGS_MAX:
            try:
                async with asyncio.timeout(_PING_S):
                    if not await reader.read(_MISSED_PINGS_MAX):
                        return
                missed = 0
            except TimeoutError:
                missed += 1
                if not self._writer.is_closing():
                    self._writer.write(b"\1")
            if missed == _MISSED_PINGS_WARNING:
                log.warning("the controller's process %d does not respond", process.pid)
        log.critical("killing the controller's process %d: no response for %g s", process.pid, missed * _PING_S)
        process.kill()

    async def stop(self) -> None:
        """Return when the process has ended."""
        if self._process is None or self._watch is None:
            return
        self._is_stopping = True
        if not self._writer.is_closing():
            self._writer.write(b"\0")
        await asyncio.to_thread(self._process.wait_or_kill, timeouts.stop_s())
        await asyncio.shield(self._watch)
