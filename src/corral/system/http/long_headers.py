"""Tells a client of a web server that its URL or its headers are too long."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from uvicorn.protocols.http.h11_impl import H11Protocol

from corral.system.http.bodies import LINGER_S
from corral.system.input_files import format_limit

if TYPE_CHECKING:
    import asyncio

HEADER_BYTES_MAX: Final = 64 << 10
"""For the request line and all headers together."""
_DROPPED_BYTES_MAX: Final = 4 << 20
_MESSAGE: Final = f"the URL and the headers are longer than the limit of {format_limit(HEADER_BYTES_MAX)}\n"
_REFUSAL: Final = (
    "HTTP/1.1 431 Request Header Fields Too Large\r\ncontent-type: text/plain\r\n"
    f"content-length: {len(_MESSAGE)}\r\nconnection: close\r\n\r\n{_MESSAGE}"
).encode()


class LimitedProtocol(H11Protocol):
    """Responds to long headers with status 431, and drops the rest of the request before it closes the connection.

    uvicorn closes at once. With unread data that resets the connection, and the client never sees the response.
    """

    _dropped_bytes = 0
    _lingering: asyncio.TimerHandle | None = None

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        if self._lingering is None:
            super().data_received(data)
            return
        self._dropped_bytes += len(data)
        if self._dropped_bytes > _DROPPED_BYTES_MAX:
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.Protocol."""
        if self._lingering is not None:
            self._lingering.cancel()
        super().connection_lost(exc)

    def send_400_response(self, msg: str) -> None:
        """Refuse what the parser has not accepted."""
        is_between_requests = self.cycle is None or self.cycle.response_complete
        if not is_between_requests or len(self.conn.trailing_data[0]) <= HEADER_BYTES_MAX:
            super().send_400_response(msg)
            return
        self.transport.write(_REFUSAL)
        self._lingering = self.loop.call_later(LINGER_S, self.transport.abort)
