"""Errors as Druid's clients understand them.

Druid has two forms with the same keys. This is the older one. The clients of Grafana repeat a query unless ``error`` is
one of a few texts, and pydruid fails without ``error`` and ``errorMessage``.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from corral.system.errors import StorageError
from corral.timeline.catalog import UnknownDataSetError
from corral.timeline.database import (
    DamagedDataError,
    EngineUnavailableError,
    QueryCancelledError,
    QueryError,
    QueryTimeoutError,
    ResourceLimitError,
)
from corral.timeline.errors import ChangeRefusedError, SpecificationError, TimelineError, UnknownSupervisorError
from corral.timeline.sql.errors import SqlError, SqlSyntaxError, UnsupportedError

_CATEGORIES: Final = {
    HTTPStatus.BAD_REQUEST: "INVALID_INPUT",
    HTTPStatus.UNAUTHORIZED: "UNAUTHORIZED",
    HTTPStatus.FORBIDDEN: "FORBIDDEN",
    HTTPStatus.NOT_FOUND: "NOT_FOUND",
    HTTPStatus.TOO_MANY_REQUESTS: "CAPACITY_EXCEEDED",
    HTTPStatus.INTERNAL_SERVER_ERROR: "RUNTIME_FAILURE",
    HTTPStatus.NOT_IMPLEMENTED: "UNSUPPORTED",
    HTTPStatus.GATEWAY_TIMEOUT: "TIMEOUT",
}


class ApiError(TimelineError):
    """A request that is refused. ``error`` is Druid's name for the kind of problem."""

    def __init__(self, status: HTTPStatus, message: str, error: str = "Unknown exception") -> None:
        super().__init__(message)
        self.status = status
        self.error = error


_KINDS: Final[tuple[tuple[type[Exception], HTTPStatus, str], ...]] = (
    # The first one that fits counts.
    (SqlSyntaxError, HTTPStatus.BAD_REQUEST, "SQL parse failed"),
    (UnsupportedError, HTTPStatus.NOT_IMPLEMENTED, "Unsupported operation"),
    (SqlError, HTTPStatus.BAD_REQUEST, "Plan validation failed"),
    (QueryCancelledError, HTTPStatus.INTERNAL_SERVER_ERROR, "Query cancelled"),
    (QueryTimeoutError, HTTPStatus.GATEWAY_TIMEOUT, "Query timeout"),
    (ResourceLimitError, HTTPStatus.BAD_REQUEST, "Resource limit exceeded"),
    (DamagedDataError, HTTPStatus.INTERNAL_SERVER_ERROR, "Unknown exception"),
    (EngineUnavailableError, HTTPStatus.INTERNAL_SERVER_ERROR, "Unknown exception"),
    (QueryError, HTTPStatus.BAD_REQUEST, "Plan validation failed"),
    (SpecificationError, HTTPStatus.BAD_REQUEST, "Plan validation failed"),
    (ChangeRefusedError, HTTPStatus.BAD_REQUEST, "Unsupported operation"),
    (UnknownSupervisorError, HTTPStatus.NOT_FOUND, "Unknown exception"),
    (UnknownDataSetError, HTTPStatus.NOT_FOUND, "Unknown exception"),
    (StorageError, HTTPStatus.INTERNAL_SERVER_ERROR, "Unknown exception"),
)


def describe(error: Exception) -> tuple[HTTPStatus, dict[str, Any]]:
    """The status and the body of the answer to a request that failed."""
    if isinstance(error, RecursionError):
        error = QueryError("the request has too many levels")
    elif isinstance(error, OverflowError):
        error = QueryError(f"the request has a number that is too large: {error}")
    if isinstance(error, ApiError):
        status, name = error.status, error.error
    else:
        found = (entry[1:] for entry in _KINDS if isinstance(error, entry[0]))
        status, name = next(found, (HTTPStatus.INTERNAL_SERVER_ERROR, "Unknown exception"))
    category = "CANCELED" if isinstance(error, QueryCancelledError) else _CATEGORIES.get(status, "INVALID_INPUT")
    return status, {
        "error": name,
        "errorClass": f"corral.{type(error).__name__}",
        "host": None,
        "errorCode": "legacyQueryException",
        "persona": "OPERATOR" if status is HTTPStatus.INTERNAL_SERVER_ERROR else "USER",
        "category": category,
        # The message may quote half of a surrogate pair, which UTF-8 cannot encode.
        "errorMessage": str(error).encode(errors="replace").decode() or type(error).__name__,
        "context": {},
    }
