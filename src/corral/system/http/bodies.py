"""The limits that every web server of Corral puts on the body of a request."""

from __future__ import annotations

import asyncio
import contextlib
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral.system.input_files import format_limit

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from starlette.responses import Response
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

BODY_BYTES_MAX: Final = 1 << 20
"""For a server that names no other limit."""
LINGER_S: Final = 10.0
"""How long the rest of a refused body is read and dropped. Most clients read no response before they have sent it."""
_COMPRESSIONS: Final = frozenset({"gzip", "x-gzip", "deflate", "compress", "br", "zstd"})
_LIMIT_KEY: Final = "corral.body_bytes_max"


def too_large(limit_bytes: int) -> str:
    """The message for status 413."""
    return f"the body of the request is larger than the limit of {format_limit(limit_bytes)}"


def declared_bytes(headers: Mapping[str, str]) -> int:
    """The length that a request declares; 0 if its body is chunked. The HTTP parser has checked the digits."""
    return int(headers.get("content-length", 0))


def lower_limit(scope: Scope, limit_bytes: int) -> None:
    """Give one request a lower limit than its server's. Call it before the body is read."""
    scope[_LIMIT_KEY] = min(limit_bytes, scope[_LIMIT_KEY])


class _Interrupted(BaseException):
    """Ends the handler of a request. Like a cancellation, it is no Exception, so that no application handles it."""


class LimitedRequest:
    """One request to an application, which gets no more of the body than the limit, and no compressed one."""

    def __init__(self, scope: Scope, headers: Mapping[str, str], receive: Receive, limit_bytes: int) -> None:
        scope[_LIMIT_KEY] = limit_bytes
        self._scope = scope
        self._headers = headers
        self._receive = receive
        self._bytes = 0
        self._is_complete = False
        self._has_response = False
        self._refusal: tuple[HTTPStatus, str] | None = None

    @property
    def body_bytes(self) -> int:
        """How much of the body the application has read."""
        return self._bytes

    async def serve(self, app: ASGIApp, send: Send, refuse: Callable[[HTTPStatus, str], Response]) -> None:
        """Run the application, or send what ``refuse`` makes of a status and a message."""

        async def send_noted(message: Message) -> None:
            self._has_response = True
            await send(message)

        try:
            self._check()
            await app(self._scope, self._receive_limited, send_noted)
        except* _Interrupted:
            if self._refusal is not None and not self._has_response:
                await self._send_refusal(refuse(*self._refusal), send)

    def _check(self) -> None:
        limit = self._scope[_LIMIT_KEY]
        encoding = self._headers.get("content-encoding", "").lower()
        if max(self._bytes, declared_bytes(self._headers)) > limit:
            self._refusal = HTTPStatus.REQUEST_ENTITY_TOO_LARGE, too_large(limit)
        elif self._bytes and encoding in _COMPRESSIONS:
            self._refusal = HTTPStatus.UNSUPPORTED_MEDIA_TYPE, f"send the body uncompressed, not with {encoding}"
        if self._refusal is not None:
            raise _Interrupted

    async def _receive_limited(self) -> Message:
        if self._is_complete:
            return await self._receive()
        self._check()
        message = await self._receive()
        if message["type"] == "http.disconnect":
            raise _Interrupted
        self._bytes += len(message.get("body", b""))
        self._is_complete = not message.get("more_body")
        self._check()
        return message

    async def _send_refusal(self, response: Response, send: Send) -> None:
        headers = [*response.raw_headers, (b"connection", b"close")]
        await send({"type": "http.response.start", "status": response.status_code, "headers": headers})
        await send({"type": "http.response.body", "body": response.body, "more_body": True})
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                while not self._is_complete:
                    self._is_complete = not (await self._receive()).get("more_body")
        await send({"type": "http.response.body"})
