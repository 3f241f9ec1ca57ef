"""Who may ask: users with passwords, by HTTP's Basic authorization."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import secrets
from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from starlette.requests import Request
from starlette.responses import JSONResponse

from corral.system.http.users import Role, User, make_user
from corral.timeline.http.errors import ApiError, describe

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send

OPEN_PATHS: Final = frozenset(["/status/health"])
"""Load balancers ask there, without a password."""
_MANAGED: Final = "/druid/indexer/"
_READING: Final = frozenset(["GET", "HEAD"])
_CHECKS_AT_ONCE: Final = 2
"""Passwords that are checked at once. Each check keeps a processor busy."""
_KNOWN_MAX: Final = 10_000


class Authorization:
    """Lets only users in. Without a file of users, everybody who can connect may do everything.

    A server on loopback is the exception: a client that comes through a proxy may only read.
    """

    def __init__(self, app: ASGIApp, users: Mapping[str, User] | None, *, is_private: bool) -> None:
        """``is_private`` says that the server listens on loopback."""
        self._is_private = is_private
        self._app = app
        self._users = users
        # Clients send the password with each request, and its check is slow on purpose.
        self._known: dict[bytes, User] = {}
        self._key = secrets.token_bytes(32)
        self._checks = asyncio.Semaphore(_CHECKS_AT_ONCE)
        # An unknown name takes as long as a wrong password.
        self._nobody = make_user("nobody", Role.VIEWER, secrets.token_hex())

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See the ASGI specification."""
        if scope["type"] != "http" or scope["path"] in OPEN_PATHS:
            await self._app(scope, receive, send)
            return
        request = Request(scope)
        is_change = scope["path"].startswith(_MANAGED) and request.method not in _READING
        if self._users is None:
            if not (is_change and self._is_private and not request.state.is_local):
                await self._app(scope, receive, send)
                return
            error = ApiError(HTTPStatus.FORBIDDEN, "clients behind a proxy may only read; changes need --users")
            headers = {}
        elif (user := await self._find(self._users, request.headers.get("authorization", ""))) is None:
            error = ApiError(HTTPStatus.UNAUTHORIZED, "a name and a password are needed, or they are wrong")
            headers = {"www-authenticate": 'Basic realm="druid"'}
        elif is_change and user.role < Role.OPERATOR:
            error = ApiError(HTTPStatus.FORBIDDEN, f"{user.name} may only read; changes need the role operator")
            headers = {}
        else:
            await self._app(scope, receive, send)
            return
        status, body = describe(error)
        await JSONResponse(body, status, headers)(scope, receive, send)

    async def _find(self, users: Mapping[str, User], header: str) -> User | None:
        kind, _, encoded = header.partition(" ")
        if kind.lower() != "basic":
            return None
        digest = hmac.digest(self._key, encoded.encode(), hashlib.sha256)
        known = self._known.get(digest)
        if known is not None and users.get(known.name) == known:
            return known
        try:
            name, _, password = base64.b64decode(encoded, validate=True).decode().partition(":")
        except ValueError:
            return None
        user = users.get(name)
        async with self._checks:
            is_right = await asyncio.to_thread((user or self._nobody).has_password, password)
        if user is None or not is_right:
            return None
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[digest] = user
        return user
