"""The whole API as a web application."""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse

from corral.system.clock import Clock
from corral.system.errors import StorageError
from corral.timeline.errors import TimelineError
from corral.timeline.http.authorization import Authorization
from corral.timeline.http.descriptions import DescriptionRoutes
from corral.timeline.http.errors import ApiError, describe
from corral.timeline.http.queries import QueryRoutes
from corral.timeline.http.submissions import SubmissionRoutes
from corral.timeline.http.supervisors import SupervisorRoutes

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from starlette.requests import Request
    from starlette.types import ASGIApp, Receive, Scope, Send

    from corral.system.http.users import User
    from corral.timeline.database import Database
    from corral.timeline.http.execution import Execution
    from corral.timeline.http.supervisors import RunningTask
    from corral.timeline.tasks.supervisors import Supervisors

log = logging.getLogger(__name__)

_FAILURE: Final = 500


def make_app(
    database: Database,
    execution: Execution,
    *,
    users: Mapping[str, User] | None = None,
    tasks: Sequence[RunningTask] = (),
    supervisors: Supervisors | None = None,
    clock: Clock | None = None,
    is_private: bool = False,
) -> ASGIApp:
    """``tasks`` are those that fill datasources in this process; ``supervisors`` runs those that clients submit.

    See :class:`Authorization` for ``users`` and ``is_private``.
    """
    clock = clock or Clock()
    app = Starlette(
        routes=[
            *DescriptionRoutes(database).routes,
            *SupervisorRoutes(database, tasks, supervisors, clock).routes,
            *SubmissionRoutes(supervisors).routes,
            *QueryRoutes(database, execution, clock).routes,
        ],
        exception_handlers={
            TimelineError: _refuse,
            StorageError: _refuse,
            RecursionError: _refuse,
            OverflowError: _refuse,
            HTTPException: _refuse_http,
            Exception: _refuse,
        },
    )
    return _SamePath(Authorization(app, users, is_private=is_private))


def refuse_body(status: HTTPStatus, reason: str) -> JSONResponse:
    """The response to a body that the web server refuses."""
    return JSONResponse(describe(ApiError(status, reason, "Resource limit exceeded"))[1], status)


async def _refuse(_request: Request, error: Exception) -> JSONResponse:
    status, body = describe(error)
    if status >= _FAILURE:
        log.warning("a request failed: %s", error)
    return JSONResponse(body, status)


async def _refuse_http(request: Request, error: Exception) -> JSONResponse:
    assert isinstance(error, HTTPException)
    _, body = describe(ApiError(HTTPStatus(error.status_code), f"{request.method} {request.url.path}: {error.detail}"))
    return JSONResponse(body, error.status_code, error.headers)


class _SamePath:
    """Clients write paths with and without a slash at the end."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See the ASGI specification."""
        if scope["type"] == "http":
            scope["path"] = scope["path"].rstrip("/") or "/"
        await self._app(scope, receive, send)
