"""Queries run in threads, and their answers go out while they are computed."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from starlette.responses import Response

from corral.timeline.errors import TimelineError
from corral.timeline.http.errors import ApiError

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.types import Receive, Scope, Send

log = logging.getLogger(__name__)

_PIECE_CHARACTERS: Final = 256 * 1024
"""Answers up to this length are sent at once."""
_CANCEL_AGAIN_S: Final = 0.05


class Execution:
    """Runs a limited number of queries at once. Others wait, and too many are refused."""

    def __init__(self, running_max: int = 16, waiting_max: int = 1000) -> None:
        self._threads = ThreadPoolExecutor(running_max, "timeline-query")
        self._accepted_max = running_max + waiting_max
        self._accepted = 0

    def close(self) -> None:
        """Wait for the queries to end. Cancel them first."""
        self._threads.shutdown(cancel_futures=True)

    async def answer(
        self,
        request: Request,
        start: Callable[[], Iterator[str]],
        cancel: Callable[[], object],
        media_type: str,
        headers: Mapping[str, str],
    ) -> Response:
        """The answer whose text ``start`` computes. If the client goes away, ``cancel`` is called.

        Raises what ``start`` raises, and ApiError if there are too many queries.
        """
        if self._accepted >= self._accepted_max:
            message = "too many queries are waiting; try again later"
            raise ApiError(HTTPStatus.TOO_MANY_REQUESTS, message, "Query capacity exceeded")
        self._accepted += 1
        work = _Work(self._threads, start, cancel)
        try:
            text = await work.gather(request.receive)
        except BaseException:
            work.close()
            raise
        finally:
            self._accepted -= 1
        if work.is_complete:
            return Response(text, media_type=media_type, headers=headers)
        return _Stream(text, work, media_type, headers)


class _Work:
    """The pieces of an answer, computed in threads."""

    def __init__(
        self, threads: ThreadPoolExecutor, start: Callable[[], Iterator[str]], cancel: Callable[[], object]
    ) -> None:
        self.is_complete = False
        self._threads = threads
        self._start = start
        self._cancel = cancel
        self._pieces: Iterator[str] | None = None
        self._computing: asyncio.Future[str] | None = None

    async def gather(self, receive: Receive) -> str:
        """The next part of the text. The query is cancelled if the client goes away."""
        loop = asyncio.get_running_loop()
        self._computing = computing = loop.run_in_executor(self._threads, self._compute)
        leaving = asyncio.ensure_future(_wait_for_end(receive))
        either: list[asyncio.Future[Any]] = [computing, leaving]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            while not computing.done():
                # The query may not have begun yet.
                self._cancel()
                await asyncio.wait([computing], timeout=_CANCEL_AGAIN_S)
            return computing.result()
        finally:
            leaving.cancel()
            # Its error refers to this frame. That cycle would keep a refused query until a full collection.
            del computing, either

    def close(self) -> None:
        """Free what the query holds, also if it still computes."""
        if self._computing is not None and not self._computing.done():
            self._cancel()
            self._computing.add_done_callback(lambda _: self.close())
            return
        if self._computing is not None and not self._computing.cancelled():
            self._computing.exception()  # was reported, or nobody waits for it
        # Its error refers to this object, which is another cycle.
        self._computing = None
        if self._pieces is not None and hasattr(self._pieces, "close"):
            self._pieces.close()

    def _compute(self) -> str:
        if self._pieces is None:
            self._pieces = self._start()
        parts = []
        length = 0
        for part in self._pieces:
            parts.append(part)
            length += len(part)
            if length >= _PIECE_CHARACTERS:
                break
        else:
            self.is_complete = True
        return "".join(parts)


async def _wait_for_end(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


class _Stream(Response):
    """A long answer. If the query fails, its end is missing, and so is the end of the HTTP message."""

    def __init__(self, text: str, work: _Work, media_type: str, headers: Mapping[str, str]) -> None:
        super().__init__(media_type=media_type, headers=headers)
        del self.headers["content-length"]
        self._text = text
        self._work = work

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See the ASGI specification."""
        try:
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
            await send({"type": "http.response.body", "body": self._text.encode(), "more_body": True})
            while not self._work.is_complete:
                text = await self._work.gather(receive)
                await send({"type": "http.response.body", "body": text.encode(), "more_body": True})
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        except TimelineError as error:
            log.warning("an answer ends early: %s", error)
        finally:
            self._work.close()
