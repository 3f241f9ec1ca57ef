"""HTTP Basic authentication of users with passwords."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from starlette.requests import Request
from starlette.responses import JSONResponse

from corral.system.http.basic_auth import BasicAuth
from corral.system.http.users import Role, User
from corral.timeline.http.errors import ApiError, describe

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send

OPEN_PATHS: Final = frozenset(["/status/health"])
"""Load balancers ask there, without a password."""
_MANAGED: Final = "/druid/indexer/"
_READING: Final = frozenset(["GET", "HEAD"])


class Authorization:
    """Lets only users in. Without a file of users, everybody who can connect may do everything.

    A server on loopback is the exception: a client that comes through a proxy may only read.
    """

    def __init__(self, app: ASGIApp, users: Mapping[str, User] | None, *, is_private: bool) -> None:
        """``is_private`` says that the server listens on loopback."""
        self._is_private = is_private
        self._app = app
        self._auth = None if users is None else BasicAuth(users)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See the ASGI specification."""
        if scope["type"] != "http" or scope["path"] in OPEN_PATHS:
            await self._app(scope, receive, send)
            return
        request = Request(scope)
        is_change = scope["path"].startswith(_MANAGED) and request.method not in _READING
        if self._auth is None:
            if not (is_change and self._is_private and not request.state.is_local):
                await self._app(scope, receive, send)
                return
            error = ApiError(HTTPStatus.FORBIDDEN, "clients behind a proxy may only read; changes need --users")
            headers = {}
        elif (user := await self._auth.find(request.headers.get("authorization", ""))) is None:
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
