"""A member in a process of its own, so that load on the broker beside it cannot cause an election.

The node holds one end of a socket pair, and the member the other. The kernel closes an end when its process dies, so
neither outlives the other. The node sends the pickled settings, and later one byte for a clean stop. The member
responds once, with None or the error of its start; a StorageError comes as its arguments.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import pickle
import socket
import subprocess
from typing import TYPE_CHECKING, Final

from corral.system.child_python import python_command
from corral.system.errors import StorageError

if TYPE_CHECKING:
    from corral.node.member_settings import MemberSettings

log = logging.getLogger(__name__)

_STOP_MAX_S: Final = 10.0


class MemberProcess:
    """See :class:`corral.system.program.Program`."""

    def __init__(self, settings: MemberSettings) -> None:
        self.stopped = asyncio.Event()
        self.failed: StorageError | None = None
        self._settings = settings
        self._process: subprocess.Popen[bytes] | None = None
        self._watch: asyncio.Task[None] | None = None
        self._is_stopping = False

    async def start(self) -> None:
        """Return when the member listens. Raises StorageError, OSError, ConfigError."""
        ours, theirs = socket.socketpair()
        with theirs:
            # Connect before starting the process: a cancellation here would otherwise leave it running.
            reader, self._writer = await asyncio.open_connection(sock=ours)
            command = python_command("-m", "corral.node.member_main")
            self._process = subprocess.Popen(command, stdin=theirs.fileno())
        started: asyncio.Future[Exception | None] = asyncio.get_running_loop().create_future()
        self._watch = asyncio.create_task(self._follow(reader, started))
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

    async def _follow(self, reader: asyncio.StreamReader, started: asyncio.Future[Exception | None]) -> None:
        assert self._process is not None
        with contextlib.suppress(OSError, EOFError):
            size = int.from_bytes(await reader.readexactly(4))
            error = pickle.loads(await reader.readexactly(size))
            started.set_result(StorageError(*error) if isinstance(error, tuple) else error)
            await reader.read()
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

    async def stop(self) -> None:
        """Return when the process has ended."""
        if self._process is None or self._watch is None:
            return
        self._is_stopping = True
        if not self._writer.is_closing():
            self._writer.write(b"\0")
        if not (await asyncio.wait([self._watch], timeout=_STOP_MAX_S))[0]:
            self._process.kill()
            await self._watch
