"""The event loop of Corral's programs and threads."""

from __future__ import annotations

import asyncio
from typing import Any


def new_event_loop() -> asyncio.AbstractEventLoop:
    """A loop of uvloop if it is installed, else of asyncio. Ignores the event loop policy of the process."""
    try:
        import uvloop
    except ImportError:
        return asyncio.SelectorEventLoop()
    loop = uvloop.new_event_loop()
    loop.set_exception_handler(_report)
    return loop


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """uvloop's TLS may write to a socket that has just closed, and calls that fatal. It is a usual disconnect."""
    error = context.get("exception")
    is_late_write = isinstance(error, RuntimeError) and str(error).endswith("the handler is closed")
    if not (is_late_write and context["message"] == "Fatal error on SSL protocol"):
        loop.default_exception_handler(context)
