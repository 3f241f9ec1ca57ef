"""Serves a web application on one port, on the event loop of its program."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import uvicorn
from starlette.datastructures import Headers
from starlette.responses import JSONResponse

from corral.system.host import Machine
from corral.system.http.guard import HostPolicy, HttpGuard
from corral.system.net.listeners import listen, stop_accepting
from corral.system.polling import poll_until
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator
    from pathlib import Path

    from starlette.types import ASGIApp, Receive, Scope, Send


_ABORT_LIMIT_S: Final = 1.0


class _Server(uvicorn.Server):
    """Leaves the signals of the process to the program."""

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        for server in self.servers:
            stop_accepting(server)
        await asyncio.sleep(0)
        await super().shutdown(sockets)


class WebServer:
    """HTTP, or HTTPS with a certificate and its key in PEM files.

    The application gets only requests that :class:`HttpGuard` lets pass, with ``request.state.is_local`` set.
    """

    def __init__(
        self,
        app: ASGIApp,
        certificate: Path | None = None,
        key: Path | None = None,
        policy: HostPolicy | None = None,
        context: ssl.SSLContext | None = None,
    ) -> None:
        """``context`` takes the place of the two files."""
        self._context = context
        self._app = app
        self._policy = policy or HostPolicy()
        self._guard: HttpGuard
        self.port = 0
        self._server = _Server(
            uvicorn.Config(
                self._guarded,
                interface="asgi3",
                # The guard needs the address of the real peer, which a header must not replace.
                proxy_headers=False,
                loop="none",
                lifespan="off",
                ws="none",
                log_config=None,
                access_log=False,
                server_header=False,
                timeout_graceful_shutdown=2,
                ssl_certfile=certificate,
                ssl_keyfile=key,
            )
        )
        self._serving: asyncio.Task[None] | None = None

    async def _guarded(self, scope: Scope, receive: Receive, send: Send) -> None:
        # There are no other types of scope: WebSockets and the lifespan protocol are switched off.
        headers, peer = Headers(scope=scope), (scope["client"] or ("",))[0]
        reason = self._guard.refusal(scope["method"], scope["path"], headers, peer)
        if reason is not None:
            # Druid's clients show errorMessage.
            await JSONResponse({"error": reason, "errorMessage": reason}, HTTPStatus.FORBIDDEN)(scope, receive, send)
            return
        scope.setdefault("state", {})["is_local"] = self._guard.is_local(headers, peer, scope["http_version"])
        await self._app(scope, receive, send)

    async def start(self, address: str, port: int) -> None:
        """Return once clients can connect. Port 0 is any free one. Raises OSError, ConfigError."""
        try:
            self._server.config.load()
        except (ssl.SSLError, OSError) as error:
            raise ConfigError(f"the certificate or its key cannot be used: {error}") from None
        if self._context is not None:
            self._server.config.ssl = self._context
        self._guard = HttpGuard(address, self._policy)
        listener = await listen(Machine(), address, port)
        self.port = listener.port
        self._serving = asyncio.create_task(self._server.serve(listener.hand_over()))

    async def stop(self) -> None:
        """Close all connections."""
        self._server.should_exit = True
        if self._serving is None:
            return
        await self._serving
        # A client does not have to answer the end of TLS, and an event loop does not end before its connections.
        connections = self._server.server_state.connections
        for connection in list(connections):
            if connection.transport is not None:
                connection.transport.abort()
        await poll_until(lambda: not connections, 0.01, timeout_s=_ABORT_LIMIT_S)
