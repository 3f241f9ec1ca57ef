"""The origin of a call: a task, or a thread of a program without asyncio."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import Final

CALLING_THREAD: Final[ContextVar[object]] = ContextVar("CALLING_THREAD", default=None)
"""Set by the blocking client, which makes a new task for each call of a thread."""


def current_caller() -> object:
    """The thread or the task that makes the current call. Calls of one caller have equal results."""
    return CALLING_THREAD.get() or asyncio.current_task()
