"""A console beside a service, in a process of its own, so that the clients of the service never wait for it."""

from __future__ import annotations

import asyncio
import logging
import os
from dataclasses import asdict
from typing import TYPE_CHECKING

from corral.console.channel import Channel
from corral.system import timeouts
from corral.system.paired_child import PairedChild, start_child

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.console.channel import Answer
    from corral.console.clusters import Place
    from corral.system.settings.console import ConsoleSettings

log = logging.getLogger(__name__)


class ConsoleBeside:
    """Starts the other process, answers its questions, and ends it."""

    def __init__(self, settings: ConsoleSettings, place: Place, answer: Answer | None) -> None:
        """``answer`` knows the coordination service in this process; None if there is none."""
        self._settings = settings
        self._place = place
        self._knows = answer is not None
        self._channel = Channel(answer)
        self._process: PairedChild | None = None
        self._starting: asyncio.Task[None] | None = None

    def start(self, ready: Callable[[str], object]) -> None:
        """Start it, without waiting for it. ``ready`` gets the address for browsers. A console that cannot start is a
        warning: the service is of use without it."""
        self._starting = asyncio.create_task(self._start(ready))

    async def _start(self, ready: Callable[[str], object]) -> None:
        self._process = await start_child("corral.console.process", self._channel.open)
        place = {name: getattr(self._place, name) for name in ("name", "coordination", "brokers", "registry")}
        settings = {name: _plain(value) for name, value in asdict(self._settings).items()}
        self._channel.tell({"settings": settings, "place": place, "is_known": self._knows})
        first = asyncio.create_task(self._channel.received.get())
        over = asyncio.create_task(self._channel.closed.wait())
        await asyncio.wait([first, over], return_when=asyncio.FIRST_COMPLETED)
        over.cancel()
        if not first.done():
            first.cancel()
            log.warning("the console has ended before it was ready")
        elif "failed" in first.result():
            log.warning("the console cannot start: %s", first.result()["failed"])
        else:
            log.info("console: %s", first.result()["ready"])
            ready(first.result()["ready"])

    async def stop(self) -> None:
        """End the other process."""
        if self._starting is None:
            return
        self._starting.cancel()
        await asyncio.wait([self._starting])
        if self._process is None:
            return
        await self._channel.close()
        await asyncio.to_thread(self._process.wait_or_kill, timeouts.stop_s())


def _plain(value: object) -> object:
    """A setting as a value of JSON."""
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return sorted(value) if isinstance(value, frozenset) else value
