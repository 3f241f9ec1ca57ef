"""The API as an ASGI application: authentication, the body, probes and metrics."""

from __future__ import annotations

import asyncio
import json
import logging
from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from corral.registry.errors import Code, RegistryError
from corral.registry.formats.base import load_json
from corral.system.http.basic_auth import BasicAuth
from corral.system.http.guard import PROBE_PATHS
from corral.system.http.users import Role, UsersFile
from corral.system.metrics.exposition import CONTENT_TYPE, COUNTER, GAUGE, Metric, Sample, render
from corral.system.net.urls import is_loopback

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from starlette.types import Receive, Scope, Send

    from corral.registry.http.api import Api
    from corral.registry.store import Store
    from corral.system.settings.registry import RegistrySettings

log = logging.getLogger(__name__)

_MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_JSON_TYPES: Final = (_MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json")
BODY_BYTES_MAX: Final = 4 << 20
_BODY_S: Final = 60.0
_TURN_BYTES: Final = 64 << 10
"""As much JSON as the event loop reads or writes in one turn."""
_encode: Final = json.JSONEncoder(separators=(",", ":")).encode


class App:
    """Without users everybody may do everything, except through a proxy to a server on loopback."""

    def __init__(self, api: Api, store: Store, settings: RegistrySettings) -> None:
        """Raises ConfigError."""
        self.is_ready = False
        """Set once the topic is read, and nothing in it stops the start."""
        self._api = api
        self._store = store
        self._auth = None if settings.users is None else BasicAuth(UsersFile(settings.users))
        self._is_private = is_loopback(settings.address)
        self._responses: Counter[int] = Counter()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See the ASGI specification."""
        request = Request(scope, receive)
        try:
            response = self._probe(scope["path"]) if scope["path"] in PROBE_PATHS else await self._respond(request)
        except RegistryError as error:
            response = _describe(error)
        self._responses[response.status_code] += 1
        await response(scope, receive, send)

    async def serve_probes(self, scope: Scope, receive: Receive, send: Send) -> None:
        """An ASGI application without the API."""
        if scope["path"] in PROBE_PATHS:
            await self(scope, receive, send)
        else:
            await _describe(RegistryError(Code.NO_ROUTE, "This port serves only probes"))(scope, receive, send)

    def refuse(self, status: int, reason: str) -> Response:
        """The response to a body that the web server refuses."""
        self._responses[int(status)] += 1
        return _describe(RegistryError(Code(status), reason))

    async def _respond(self, request: Request) -> Response:
        name, role = await self._authenticate(request)
        method = "GET" if request.method == "HEAD" else request.method
        body = await _read_body(request) if method in ("POST", "PUT") else {}
        path, query = (request.scope[part].decode("latin-1") for part in ("raw_path", "query_string"))
        result = await self._api.call(method, path, query, body, role)
        if method in ("PUT", "DELETE"):
            log.info("%s %s%s by %s: %.200s", method, path, query and f"?{query}", name, _encode(result))
        accepted = request.headers.get("accept", "")
        media_type = next((each for each in _JSON_TYPES if each in accepted), _MEDIA_TYPE)
        if isinstance(result, Iterator):
            return StreamingResponse(_in_turns(result), media_type=media_type)
        return Response(result if isinstance(result, bytes) else _encode(result), media_type=media_type)

    async def _authenticate(self, request: Request) -> tuple[str, Role]:
        if self._auth is None:
            return "anonymous", Role.VIEWER if self._is_private and not request.state.is_local else Role.ADMIN
        user = await self._auth.find(request.headers.get("authorization", ""))
        if user is None:
            raise RegistryError(Code.UNAUTHORIZED, "Unauthorized: the name or the password is missing or wrong")
        return user.name, user.role

    def _probe(self, path: str) -> Response:
        if path == "/metrics":
            return Response(render(self._metrics()), media_type=CONTENT_TYPE)
        # It stays ready without the brokers, because it still serves the schemas that it knows.
        if path == "/readyz" and not self.is_ready:
            raise RegistryError(Code.NOT_READY, "The registry has not read its topic yet")
        return Response("ok\n", media_type="text/plain")

    def _metrics(self) -> Iterator[Metric]:
        store = self._store
        for name, value, text in (
            ("subjects", len(store.catalog.subjects), "Subjects, with the soft-deleted ones."),
            ("schemas", len(store.catalog.schemas), "Schema ids in use."),
            ("skipped_records", store.catalog.skipped.total(), "Records of the topic that are not served."),
            ("connected", store.loaded.is_set() and store.problem is None, "1 while the topic can be read."),
        ):
            yield Metric(f"corral_registry_{name}", GAUGE, [Sample(value)], text)
        samples = [Sample(count, {"status": str(status)}) for status, count in sorted(self._responses.items())]
        yield Metric("corral_registry_responses_total", COUNTER, samples, "Responses by HTTP status.")


def _describe(error: RegistryError) -> Response:
    headers = {"www-authenticate": 'Basic realm="schema-registry"'} if error.code is Code.UNAUTHORIZED else {}
    return Response(_encode({"error_code": error.code, "message": str(error)}), error.status, headers, _MEDIA_TYPE)


async def _read_body(request: Request) -> dict[str, Any]:
    media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if media_type not in (*_JSON_TYPES, "application/octet-stream", ""):
        raise RegistryError(Code.WRONG_MEDIA_TYPE, f"HTTP 415 Unsupported Media Type: use {_MEDIA_TYPE}")
    try:
        async with asyncio.timeout(_BODY_S):
            text = await request.body() or b"{}"
        body = load_json(text) if len(text) <= _TURN_BYTES else await asyncio.to_thread(load_json, text)
    except TimeoutError:
        raise RegistryError(Code.BAD_REQUEST, f"The body has not arrived within {_BODY_S:g} s") from None
    except ValueError as error:
        raise RegistryError(Code.BAD_REQUEST, f"The body is not valid JSON: {error}") from None
    if not isinstance(body, dict):
        raise RegistryError(Code.BAD_REQUEST, "The body has to be a JSON object")
    return body


async def _in_turns(rows: Iterator[object]) -> AsyncIterator[str]:
    text = "["
    for index, row in enumerate(rows):
        text += f"{',' if index else ''}{_encode(row)}"
        if len(text) > _TURN_BYTES:
            yield text
            text = ""
            await asyncio.sleep(0)
    yield f"{text}]"
