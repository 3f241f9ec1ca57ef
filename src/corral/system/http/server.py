"""A small HTTP server for the status of a running program. The parser is h11's."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl, unquote, urlsplit

import h11

from corral.system.http.bodies import BODY_BYTES_MAX, LINGER_S, declared_bytes, too_large
from corral.system.http.guard import HostPolicy, HttpGuard
from corral.system.net.listeners import close_listeners, listen

if TYPE_CHECKING:
    from corral.system.host import Machine
    from corral.system.net.listeners import Listener
    from corral.system.tls.handshakes import Handshakes

log = logging.getLogger(__name__)

TEXT: Final = "text/plain; charset=utf-8"
HTML: Final = "text/html; charset=utf-8"
JSON: Final = "application/json"
BINARY: Final = "application/octet-stream"

_CONNECTIONS_MAX: Final = 100
_READ_BYTES: Final = 64 << 10


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """One request. Names in ``headers`` are in small letters."""

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes
    peer: str = ""
    """The address of the client."""
    certificate: bytes | None = None
    """That of the client (DER), if TLS has checked one."""
    is_encrypted: bool = False


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """One response. ``body`` may be made while it is sent; an error then ends the connection."""

    body: bytes | AsyncIterator[bytes] = b""
    content_type: str = TEXT
    status: int = HTTPStatus.OK
    headers: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def of_json(cls, value: object, status: int = HTTPStatus.OK) -> HttpResponse:
        """An object as JSON, written as the admin server of Apache ZooKeeper writes it."""
        text = json.dumps(value, indent=2, ensure_ascii=False, separators=(",", " : "))
        return cls(text.encode("utf-8", "replace"), JSON, status)


Handler = Callable[[HttpRequest], Awaitable[HttpResponse]]


class HttpServer:
    """Serves one port. Requests of a connection are answered in turn."""

    def __init__(
        self,
        handler: Handler,
        *,
        policy: HostPolicy | None = None,
        idle_s: float = 30.0,
        handshakes: Handshakes | None = None,
        body_limit: Callable[[HttpRequest], int] = lambda _: BODY_BYTES_MAX,
    ) -> None:
        """``idle_s`` is how long a connection may be silent. ``handshakes`` secure connections.

        ``body_limit`` is asked for the longest body that a request may have, before the body is read. If that is 0,
        the handler gets the request without its body, to refuse it.
        """
        self._policy = policy or HostPolicy()
        self._guard: HttpGuard
        self._handshakes = handshakes
        self._body_limit = body_limit
        self.port = 0
        self._handler = handler
        self._idle_s = idle_s
        self._listener: Listener | None = None
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}
        self._is_stopped = False

    async def start(self, machine: Machine, host: str | None, port: int) -> None:
        """Listen. Raises OSError."""
        self._guard = HttpGuard(host, self._policy)
        self._is_stopped = False
        self._listener = listener = await listen(machine, host, port)
        self.port = listener.port
        loop = asyncio.get_running_loop()

        def connect() -> asyncio.BaseProtocol:
            reader = asyncio.StreamReader(loop=loop)
            return asyncio.StreamReaderProtocol(reader, self._connected, loop=loop)

        await listener.serve(connect, self._handshakes)

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._is_stopped or len(self._connections) >= _CONNECTIONS_MAX:
            writer.transport.abort()
            return
        connection = _Connection(self._guarded, reader, writer, self._idle_s, self._guarded_body_limit)
        task = asyncio.get_running_loop().create_task(connection.serve())
        self._connections[task] = writer
        task.add_done_callback(self._connections.pop)

    def _refusal(self, request: HttpRequest) -> str | None:
        return self._guard.refusal(request.method, request.path, request.headers, request.peer)

    def _guarded_body_limit(self, request: HttpRequest) -> int:
        return self._body_limit(request) if self._refusal(request) is None else 0

    async def _guarded(self, request: HttpRequest) -> HttpResponse:
        reason = self._refusal(request)
        if reason is not None:
            return HttpResponse.of_json({"error": reason}, HTTPStatus.FORBIDDEN)
        return await self._handler(request)

    async def stop(self) -> None:
        """Close the port and all connections."""
        self._is_stopped = True
        if self._listener is not None:
            await close_listeners([self._listener])
        for task, writer in self._connections.items():
            # The task may not have begun, and its orderly close would wait for the client.
            writer.transport.abort()
            task.cancel()
        if self._connections:
            await asyncio.wait(self._connections)


def _check_length(body_bytes: int, limit_bytes: int) -> None:
    if body_bytes > limit_bytes:
        raise h11.RemoteProtocolError(too_large(limit_bytes), error_status_hint=HTTPStatus.REQUEST_ENTITY_TOO_LARGE)


class _Connection:
    """One client."""

    def __init__(
        self,
        handler: Handler,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        idle_s: float,
        body_limit: Callable[[HttpRequest], int],
    ) -> None:
        self._body_limit = body_limit
        self._handler = handler
        self._reader = reader
        self._writer = writer
        self._idle_s = idle_s
        self._http = h11.Connection(h11.SERVER)

    async def serve(self) -> None:
        """Answer requests until the client or an error ends the connection."""
        try:
            while request := await self._read():
                await self._answer(request)
                if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
                    return
                self._http.start_next_cycle()
        except (OSError, TimeoutError):
            log.debug("a client of the admin port is gone")
        except h11.RemoteProtocolError as error:
            await self._refuse(error)
        finally:
            self._writer.close()

    async def _next_event(self) -> type[h11.NEED_DATA | h11.PAUSED] | h11.Event:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            async with asyncio.timeout(self._idle_s):
                self._http.receive_data(await self._reader.read(_READ_BYTES))
        return event

    async def _read(self) -> HttpRequest | None:
        """The next request; None at the end of the connection."""
        head = await self._next_event()
        if not isinstance(head, h11.Request):
            return None
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in head.headers}
        try:
            target = urlsplit(head.target.decode("latin-1"))
        except ValueError:
            raise h11.RemoteProtocolError("the target is not a URL") from None
        query = dict(parse_qsl(target.query, keep_blank_values=True))
        peer = str((self._writer.get_extra_info("peername") or ("",))[0]).removeprefix("::ffff:")
        secured = self._writer.get_extra_info("ssl_object")
        certificate = secured.getpeercert(binary_form=True) if secured is not None else None
        request = HttpRequest(
            head.method.decode("latin-1"),
            unquote(target.path),
            query,
            headers,
            b"",
            peer,
            certificate,
            secured is not None,
        )
        limit = self._body_limit(request)
        if limit:
            _check_length(declared_bytes(headers), limit)
        if self._http.they_are_waiting_for_100_continue:
            await self._send(h11.InformationalResponse(status_code=HTTPStatus.CONTINUE, headers=[]))
        body = bytearray()
        while isinstance(event := await self._next_event(), h11.Data):
            if not limit:
                continue
            body += event.data
            _check_length(len(body), limit)
        return replace(request, body=bytes(body)) if body else request

    async def _answer(self, request: HttpRequest) -> None:
        try:
            response = await self._handler(request)
        except Exception:
            log.exception("cannot answer %s %s", request.method, request.path)
            response = HttpResponse(b"internal error\n", status=HTTPStatus.INTERNAL_SERVER_ERROR)
        body = response.body
        headers = [("content-type", response.content_type), ("x-content-type-options", "nosniff")]
        headers += [("cache-control", "no-store"), *response.headers.items()]
        if isinstance(body, bytes):
            headers.append(("content-length", str(len(body))))
        else:
            headers.append(("transfer-encoding", "chunked"))
        reason = HTTPStatus(response.status).phrase.encode()
        await self._send(h11.Response(status_code=response.status, reason=reason, headers=headers))
        if request.method != "HEAD":
            if isinstance(body, bytes):
                await self._send(h11.Data(data=body))
            else:
                async for piece in body:
                    await self._send(h11.Data(data=piece))
        await self._send(h11.EndOfMessage())

    async def _refuse(self, error: h11.RemoteProtocolError) -> None:
        """Respond to a request that is not valid HTTP, or too large."""
        status = error.error_status_hint
        is_too_large = status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        text = f"{error}\n".encode() if is_too_large else b""
        headers = [("content-type", TEXT), ("content-length", str(len(text))), ("connection", "close")]
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            try:
                await self._send(h11.Response(status_code=status, headers=headers))
                await self._send(h11.Data(data=text))
                await self._send(h11.EndOfMessage())
                async with asyncio.timeout(LINGER_S):
                    while is_too_large and await self._reader.read(_READ_BYTES):
                        pass
            except (OSError, h11.LocalProtocolError):
                # The response to HEAD cannot have the text.
                log.debug("a client of the admin port is gone")

    async def _send(self, event: h11.Event) -> None:
        data = self._http.send(event)
        if data:
            self._writer.write(data)
            async with asyncio.timeout(self._idle_s):
                await self._writer.drain()
