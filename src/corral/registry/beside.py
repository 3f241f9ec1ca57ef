"""A registry beside a broker, in a process of its own, so that parsing never delays the broker's clients."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import socket
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING

from corral.system import timeouts
from corral.system.backoff import Backoff
from corral.system.paired_child import PairedChild
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.system.settings.registry import RegistrySettings

log = logging.getLogger(__name__)


class RegistryBeside:
    """Starts the process, and starts it again when it dies: producers and consumers depend on it."""

    def __init__(self, settings: RegistrySettings, servers: str, ready: Callable[[str], object]) -> None:
        """``ready`` gets the URL once the registry has read its topic."""
        self._settings = settings
        self._servers = servers
        self._ready = ready
        self._url: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._backoff = Backoff(1.0, 60.0, clock=asyncio.get_running_loop().time)
        self._supervising: asyncio.Task[None] | None = None

    async def start(self) -> str:
        """Return the URL once the port is open. Raises ConfigError."""
        self._supervising = asyncio.create_task(self._supervise())
        return await self._url

    async def stop(self) -> None:
        """End the process."""
        if self._supervising is not None:
            self._supervising.cancel()
            await asyncio.wait([self._supervising])

    async def _supervise(self) -> None:
        while True:
            try:
                reason = await self._run_process()
            except OSError as error:
                reason = str(error)
            if not self._url.done():
                self._url.set_exception(ConfigError(f"the schema registry cannot start: {reason}"))
                return
            log.warning("the schema registry will be started again: %s", reason)
            await asyncio.sleep(self._backoff.next())

    async def _run_process(self) -> str:
        """Returns why it has ended."""
        options = asdict(self._settings) | {"hosts": sorted(self._settings.hosts)}
        paths = {name: str(options.pop(name)) for name in list(options) if isinstance(options[name], Path)}
        given = {"servers": self._servers, "options": options, "paths": paths, "level": log.getEffectiveLevel()}
        async with contextlib.AsyncExitStack() as stack:
            ours, theirs = map(stack.enter_context, socket.socketpair())
            # In its own group, Ctrl+C does not reach it. The broker decides when it ends.
            process = PairedChild("corral.registry.process", theirs, process_group=0)
            stack.push_async_callback(asyncio.to_thread, process.wait_or_kill, timeouts.stop_s())
            reader, writer = await asyncio.open_connection(sock=ours)
            stack.callback(writer.close)
            writer.write(json.dumps(given).encode() + b"\n")
            async for line in reader:
                event, text = json.loads(line)
                if event == "failed":
                    return str(text)
                if event == "ready":
                    self._backoff.reset()
                    self._ready(text)
                elif not self._url.done():
                    self._settings = replace(self._settings, port=int(text.rpartition(":")[2]))
                    self._url.set_result(text)
        return f"its process has ended with status {process.returncode}"
