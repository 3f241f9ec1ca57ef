"""The connection between a service and the console that it has started: questions one way, answers the other way.

Each message is a JSON object with its length in front. When one side ends, the other one notices at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import struct
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError, UnavailableError
from corral.system import timeouts

if TYPE_CHECKING:
    import socket

_LENGTH: Final = struct.Struct(">I")

Answer = Callable[[str, dict[str, str]], Awaitable[dict[str, Any]]]


class Channel:
    """One side. ``answer`` is asked what the other side wants to know."""

    def __init__(self, answer: Answer | None = None) -> None:
        self._answer = answer
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._answering: set[asyncio.Task[None]] = set()
        self._last = 0
        self.received: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        """Messages that are neither questions nor responses."""
        self.closed = asyncio.Event()

    async def open(self, connection: socket.socket) -> None:
        """Use a connected socket."""
        self._reader, self._writer = await asyncio.open_connection(sock=connection)
        self._receiving = asyncio.create_task(self._receive())

    def tell(self, message: dict[str, Any]) -> None:
        """Send a message."""
        content = json.dumps(message).encode()
        self._writer.write(_LENGTH.pack(len(content)) + content)

    async def ask(self, command: str, query: dict[str, str]) -> dict[str, Any]:
        """Ask the other side. Raises UnavailableError if it is gone, and ConsoleError with the error that it gives."""
        if self.closed.is_set():
            raise UnavailableError("the service has ended")
        self._last += 1
        number = self._last
        waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
        try:
            self.tell({"ask": command, "query": query, "number": number})
            async with asyncio.timeout(1.5 * timeouts.job_s()):
                answer: dict[str, Any] = await waiting
        except TimeoutError:
            raise UnavailableError("the service does not answer") from None
        finally:
            del self._waiting[number]
        if answer.get("error"):
            raise ConsoleError(str(answer["error"]))
        return answer

    async def _receive(self) -> None:
        try:
            while True:
                (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
                self._take(json.loads(await self._reader.readexactly(length)))
        except (asyncio.IncompleteReadError, OSError):
            pass
        finally:
            self.closed.set()
            for waiting in self._waiting.values():
                if not waiting.done():
                    waiting.set_exception(UnavailableError("the service has ended"))
            self._writer.close()

    def _take(self, message: dict[str, Any]) -> None:
        if "ask" in message:
            task = asyncio.create_task(self._reply(message))
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)
        elif "answer" in message:
            waiting = self._waiting.get(message["number"])
            if waiting is not None and not waiting.done():
                waiting.set_result(message["answer"])
        else:
            self.received.put_nowait(message)

    async def _reply(self, message: dict[str, Any]) -> None:
        assert self._answer is not None
        try:
            answer = await self._answer(message["ask"], message["query"])
        except Exception as error:
            answer = {"error": f"{type(error).__name__}: {error}"}
        if not self.closed.is_set():
            self.tell({"answer": answer, "number": message["number"]})

    async def close(self) -> None:
        """Close the connection."""
        self._receiving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._receiving
        # The task may not have begun.
        self._writer.close()
        for task in self._answering:
            task.cancel()
