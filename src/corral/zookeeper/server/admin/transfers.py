"""Snapshots over HTTP: ``snapshot`` sends one, ``restore`` replaces all data by one (source: ``Commands``).

Both need ``Authorization: SCHEME DATA``, with what an auth packet would have. Apache's server asks only for all
permissions on ``/``. But a snapshot has every znode, so here the caller needs the permissions on every znode.
Apache's ``restore`` changes only the memory of the server that is asked. Here the data are on the disk before the
answer. A member of an ensemble refuses it, because the other members would keep their data.
"""

from __future__ import annotations

import asyncio
import logging
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.jute.ops import Permission
from corral.system.errors import StorageError
from corral.system.http.server import BINARY, HttpResponse
from corral.system.polling import poll_until
from corral.zookeeper.server.admin.callers import identify
from corral.zookeeper.server.authentication import AuthenticationError
from corral.zookeeper.storage.backup import decode_backup
from corral.zookeeper.storage.files import list_snapshots

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from corral.system.http.server import HttpRequest
    from corral.zookeeper.server.admin.facts import Subject
    from corral.zookeeper.server.administered import AdministeredServer
    from corral.zookeeper.server.config import ServerConfig
    from corral.zookeeper.server.snapshots import Snapshotter

NAMES: Final = {"snapshot": "snapshot", "snap": "snapshot", "restore": "restore", "rest": "restore"}
BODY_MAX_BYTES: Final = 8 << 30
_PIECE_BYTES: Final = 256 << 10
_POLL_S: Final = 0.02
_ALL: Final = (Permission.CREATE, Permission.DELETE, Permission.READ, Permission.WRITE, Permission.ADMIN)
_READ_ALL: Final = (Permission.READ, Permission.ADMIN)
"""A snapshot has the password hashes in ACLs, which getAcl shows only with ADMIN."""
_SCHEMES: Final = ("digest", "sasl", "x509", "ip")
_MEMBER: Final = (
    "this server is a member of an ensemble, and the others would keep their data. Stop all members, run"
    " `corral initialize --force --snapshot FILE --myid NUMBER CONFIG` for each with the same file, and start them"
)

log = logging.getLogger(__name__)


class _RefusedError(Exception):
    def __init__(self, status: HTTPStatus, error: str | None) -> None:
        super().__init__(error)
        self.status = status
        self.error = error


class Transfers:
    """Answers the requests of one admin port."""

    def __init__(self, config: ServerConfig, subject: Subject) -> None:
        self._config = config
        self._subject = subject
        self._begun_ms: dict[str, int] = {}

    def may_send(self, request: HttpRequest) -> bool:
        """Whether a request for ``restore``, whose body is still to come, would not be refused."""
        try:
            self._check("restore", request)
        except _RefusedError:
            return False
        return not self._config.is_member

    async def answer(self, name: str, request: HttpRequest) -> HttpResponse:
        """Answer ``snapshot`` or ``restore``."""
        response = await self._answer(name, request)
        if self._config.auth.audit_enabled:
            from corral.zookeeper.server.audit import write_line

            given = request.headers.get("authorization", "").partition(" ")
            user = given[2].partition(":")[0] if given[0] in ("digest", "sasl") else None
            result = "success" if response.status == HTTPStatus.OK else "failure"
            write_line(result, user=user, ip=request.peer, operation=name)
        return response

    async def _answer(self, name: str, request: HttpRequest) -> HttpResponse:
        expected = "POST" if name == "restore" else "GET"
        if request.method != expected:
            return HttpResponse(b"", status=HTTPStatus.METHOD_NOT_ALLOWED, headers={"allow": expected})
        try:
            server = self._check(name, request)
            self._limit_rate(name, server)
            if name == "snapshot":
                return await self._send(server, is_streamed=request.query.get("streaming", "true") != "false")
            return await self._restore(server, request.body, accepts_fuzzy=request.query.get("accept_fuzzy") == "true")
        except _RefusedError as refusal:
            return HttpResponse.of_json({"command": name, "error": refusal.error}, refusal.status)

    def _check(self, name: str, request: HttpRequest) -> AdministeredServer:
        """The server, if the request is allowed. Raises _RefusedError."""
        words, admin = self._subject.words(), self._config.admin
        given = request.headers.get("authorization", "")
        if not given:
            raise _RefusedError(HTTPStatus.UNAUTHORIZED, "Auth info is missing for the command")
        if not words.is_serving:
            raise _RefusedError(HTTPStatus.SERVICE_UNAVAILABLE, "this server serves no clients now")
        server = words.server
        try:
            if given.partition(" ")[0] not in _SCHEMES:
                raise AuthenticationError("unknown scheme")  # noqa: TRY301
            caller = identify(self._config, server, request)
        except AuthenticationError:
            server.limited_log.warn("admin", "%s failed to authenticate for the command %s", request.peer, name)
            raise _RefusedError(HTTPStatus.UNAUTHORIZED, "Not authenticated") from None
        if not caller.permits_everywhere(server, _ALL if name == "restore" else _READ_ALL):
            server.limited_log.warn(
                "admin",
                "%s may not use the command %s: it needs a super user, or permissions on every znode",
                request.peer,
                name,
            )
            raise _RefusedError(HTTPStatus.FORBIDDEN, "Not authorized")
        if not (admin.restore_enabled if name == "restore" else admin.snapshot_enabled):
            raise _RefusedError(HTTPStatus.SERVICE_UNAVAILABLE, f"admin.{name}.enabled=false")
        return server

    def _limit_rate(self, name: str, server: AdministeredServer) -> None:
        now_ms = server.clock.monotonic_ms()
        before_ms = self._begun_ms.get(name)
        if before_ms is not None and now_ms - before_ms < self._config.admin.rate_limit_ms:
            server.stats.count(f"{name}_rate_limited_count")
            raise _RefusedError(HTTPStatus.TOO_MANY_REQUESTS, None)
        self._begun_ms[name] = now_ms

    async def _send(self, server: AdministeredServer, *, is_streamed: bool) -> HttpResponse:
        database = server.database
        snapshotter = database.snapshotter
        await _wait_until_done(snapshotter)
        database.txn_log.roll()
        wanted_zxid = snapshotter.tree.last_zxid
        snapshotter.start()
        await _wait_until_done(snapshotter)
        zxid = snapshotter.last_zxid
        path = next((each.path for each in list_snapshots(database.snapshot_directory) if each.zxid == zxid), None)
        if path is None or zxid < wanted_zxid:
            raise _RefusedError(HTTPStatus.INTERNAL_SERVER_ERROR, "the snapshot could not be written; see the log")
        size = path.stat().st_size
        headers = {"last_zxid": f"{zxid:#x}", "snapshot_size": str(size)}
        if not is_streamed:
            found = {"last_zxid": headers["last_zxid"], "snapshot_size": size, "command": "snapshot", "error": None}
            return HttpResponse.of_json(found)
        return HttpResponse(_read(path), BINARY, headers=headers)

    async def _restore(self, server: AdministeredServer, body: bytes, *, accepts_fuzzy: bool) -> HttpResponse:
        if self._config.is_member:
            raise _RefusedError(HTTPStatus.CONFLICT, _MEMBER)
        rules = server.tree.owner_rules
        began_ms = server.clock.monotonic_ms()
        try:
            backup = await asyncio.to_thread(decode_backup, body, Path("the received snapshot"), rules)
            if backup.is_consistent is False and not accepts_fuzzy:
                server.stats.count("restore_error_count")
                raise _RefusedError(
                    HTTPStatus.CONFLICT, f"{backup.warning}. If it is the last copy, add ?accept_fuzzy=true"
                )
            zxid = await server.replace_data(backup.tree)
        except StorageError as error:
            server.stats.count("restore_error_count")
            raise _RefusedError(HTTPStatus.INTERNAL_SERVER_ERROR, f"the data stay as they are: {error}") from None
        server.stats.note("restore_time", server.clock.monotonic_ms() - began_ms)
        if backup.warning:
            log.warning("restored, but %s", backup.warning)
        warning = {"warning": backup.warning} if backup.warning else {}
        return HttpResponse.of_json({"last_zxid": zxid, **warning, "command": "restore", "error": None})


async def _wait_until_done(snapshotter: Snapshotter) -> None:
    await poll_until(lambda: not snapshotter.running, _POLL_S)


async def _read(path: Path) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        while piece := await asyncio.to_thread(file.read, _PIECE_BYTES):
            yield piece
