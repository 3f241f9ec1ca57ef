"""Keeps waits in the event loop of their client. Nothing would wake them up in another one."""

from __future__ import annotations

import asyncio
from typing import Literal


def check_loop(own: asyncio.AbstractEventLoop | None) -> asyncio.AbstractEventLoop:
    """The running event loop. Raises RuntimeError if it is not ``own``, the loop of the client; None allows any."""
    try:
        running = asyncio.get_running_loop()
    except RuntimeError as error:
        error.add_note("corral.connect makes a client for asyncio. For blocking calls, use corral.sync.connect.")
        raise
    if running is not own and own is not None:
        raise RuntimeError(
            "this client was started in another event loop: make one for each loop, or use corral.sync.connect"
        )
    return running


class LoopEvent(asyncio.Event):
    """An event whose ``wait`` raises RuntimeError in another event loop than the one in which it was made."""

    def __init__(self) -> None:
        super().__init__()
        self._own_loop = asyncio.get_running_loop()

    async def wait(self) -> Literal[True]:
        """Wait until the event is set."""
        if not self.is_set():
            check_loop(self._own_loop)
        return await super().wait()
