"""The HTTP ports of a server: commands, metrics and health checks."""

from __future__ import annotations

import html
import logging
from dataclasses import replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral.jute.paths import ROOT
from corral.system import timeouts
from corral.system.http.bearer_token import TokenFile
from corral.system.http.bodies import BODY_BYTES_MAX
from corral.system.http.guard import PROBE_PATHS, HostPolicy, is_cross_site
from corral.system.http.probes import probe_response, stop_response
from corral.system.http.server import HTML, HttpRequest, HttpResponse, HttpServer
from corral.system.metrics.exposition import CONTENT_TYPE, render
from corral.system.metrics.process import LoopWatch, process_metrics
from corral.system.safe_stop import STANDALONE
from corral.zookeeper.server.admin import commands, own_commands
from corral.zookeeper.server.admin.callers import Caller, identify
from corral.zookeeper.server.admin.metrics import PER_NAMESPACE, server_metrics
from corral.zookeeper.server.admin.transfers import BODY_MAX_BYTES, NAMES, Transfers
from corral.zookeeper.server.authentication import AuthenticationError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.system.host import Machine
    from corral.system.tls.handshakes import Handshakes
    from corral.zookeeper.server.admin.facts import Subject
    from corral.zookeeper.server.config import ServerConfig

log = logging.getLogger(__name__)

METRICS_PATH: Final = "/metrics"
_READING: Final = ("GET", "HEAD")


class AdminPorts:
    """Up to two ports: one for everything, and one without commands, for metrics and probes."""

    def __init__(self, config: ServerConfig, subject: Subject) -> None:
        self._config = config
        self._subject = subject
        self._servers: list[HttpServer] = []
        self._loop_watch = LoopWatch()
        self._transfers = Transfers(config, subject)
        self._token = TokenFile(config.admin.metrics_token_file)
        self._is_secured = config.admin.force_https or config.admin.port_unification

    async def start(self, machine: Machine) -> None:
        """Listen. A port that is taken gives a warning, because clients can be served without it."""
        admin = self._config.admin
        policy = HostPolicy(admin.hosts, "admin.hosts")
        if admin.is_enabled:
            server = HttpServer(
                self._answer_securely if self._is_secured else self.answer,
                policy=policy,
                idle_s=admin.idle_timeout_ms / 1000,
                handshakes=self._handshakes(machine),
                body_limit=self._body_limit,
            )
            await self._listen(server, machine, admin.server_address, admin.port, "admin.serverPort")
        if admin.exports_metrics:
            server = HttpServer(self.answer_probe, policy=policy)
            place = admin.metrics_http_host, admin.metrics_http_port
            await self._listen(server, machine, *place, "metricsProvider.httpPort")
        if self._servers:
            self._loop_watch.start()

    def _handshakes(self, machine: Machine) -> Handshakes | None:
        """HTTPS has the certificates of ``ssl.quorum.*``, as in Apache's server."""
        if not self._is_secured:
            return None
        # Imported here because ports without TLS start sooner without them.
        from corral.system.repeated_warnings import RateLimitedLog
        from corral.system.tls.contexts import Contexts
        from corral.system.tls.handshakes import Handshakes

        admin, clients, tls = self._config.admin, self._config.secure, self._config.quorum_tls.tls
        # A certificate is an identity, as at the client port. So it is checked as strictly, and probes need none.
        optional = "want" if clients.is_enabled and tls.trust_store is not None else "none"
        tls = replace(
            tls,
            client_certificates="need" if admin.needs_client_certificate else optional,
            checks_lists=tls.checks_lists or clients.checks_lists,
            asks_authorities=tls.asks_authorities or clients.asks_authorities,
        )
        return Handshakes(
            Contexts(tls),
            RateLimitedLog(machine.clock),
            max_idle_s=timeouts.connect_s(),
            takes_plain_text=not admin.force_https,
            checks_addresses=clients.checks_host_names and clients.checks_names_of_clients,
            allows_reverse_lookup=clients.allows_reverse_lookup,
            note_plain_text=self._count_plain_text,
        )

    def _count_plain_text(self) -> None:
        if (words := self._subject.words()).is_serving:
            words.server.stats.count("insecure_admin_count")

    def _body_limit(self, request: HttpRequest) -> int:
        if NAMES.get(self._command(request)) != "restore":
            return BODY_BYTES_MAX
        return BODY_MAX_BYTES if self._transfers.may_send(request) else 0

    def _command(self, request: HttpRequest) -> str:
        """The name of the command that a request is for; empty if it is for none."""
        prefix, path = self._config.admin.command_url.rstrip("/"), request.path.rstrip("/")
        return path[len(prefix) + 1 :] if path.startswith(f"{prefix}/") else ""

    async def _listen(self, server: HttpServer, machine: Machine, host: str | None, port: int, key: str) -> None:
        try:
            await server.start(machine, host, port)
        except OSError as error:
            log.warning("%s: cannot listen on port %d of %s: %s", key, port, host or "all addresses", error.strerror)
            return
        log.info("%s: http://%s:%d", key, host or "0.0.0.0", server.port)
        self._servers.append(server)

    @property
    def ports(self) -> list[int]:
        """The ports that are open."""
        return [server.port for server in self._servers]

    async def stop(self) -> None:
        """Close the ports."""
        self._loop_watch.stop()
        for server in self._servers:
            await server.stop()
        self._servers.clear()

    async def _answer_securely(self, request: HttpRequest) -> HttpResponse:
        """As :meth:`answer`; browsers then ask for HTTPS next time."""
        answer = await self.answer(request)
        told = {"strict-transport-security": "max-age=86400; includeSubDomains"}
        return replace(answer, headers={**answer.headers, **told})

    async def answer(self, request: HttpRequest) -> HttpResponse:
        """Answer a request at the admin port."""
        prefix = self._config.admin.command_url.rstrip("/")
        path = request.path.rstrip("/")
        if (transfer := NAMES.get(self._command(request))) is not None:
            return await self._transfers.answer(transfer, request)
        if request.method not in _READING:
            return HttpResponse(b"", status=HTTPStatus.METHOD_NOT_ALLOWED, headers={"allow": "GET, HEAD"})
        if path == prefix:
            return HttpResponse("".join(self._links(prefix)).encode(), HTML)
        if path in PROBE_PATHS or not (name := self._command(request)):
            return await self.answer_probe(request)
        if name in commands.CHANGING and is_cross_site(request.headers):
            return _refuse(name, "a link on another site cannot run this command", HTTPStatus.FORBIDDEN)
        try:
            caller = self._identify(request)
        except AuthenticationError:
            return _refuse(name, "Not authenticated", HTTPStatus.UNAUTHORIZED)
        result = await own_commands.run(self._subject, name, request.query, caller)
        is_refused = str(result["error"]).startswith("Not authorized")
        return HttpResponse.of_json(result, HTTPStatus.FORBIDDEN if is_refused else HTTPStatus.OK)

    def _identify(self, request: HttpRequest) -> Caller:
        """Raises AuthenticationError."""
        words = self._subject.words()
        try:
            return identify(self._config, words.server if words.is_serving else None, request)
        except AuthenticationError as error:
            words.server.limited_log.warn(
                "admin", "%s failed to authenticate at the admin port: %s", request.peer, error
            )
            raise

    async def answer_probe(self, request: HttpRequest) -> HttpResponse:
        """Answer a request for metrics or health, which needs no credentials."""
        path = request.path.rstrip("/")
        if path == "/livez":
            return HttpResponse(b"ok\n")
        quorum, obstacles = self._subject.quorum, self._subject.obstacles
        if path == "/readyz":
            return probe_response(self._problems(), quorum() if quorum and "verbose" in request.query else None)
        if path == "/safe-to-stop":
            return stop_response([STANDALONE] if obstacles is None else await obstacles(), request.query)
        if path != METRICS_PATH:
            return HttpResponse(b"not found\n", status=HTTPStatus.NOT_FOUND)
        found = [*server_metrics(self._subject.words()), *process_metrics(self._loop_watch)]
        if quorum is not None:
            found += quorum().metrics()
        if not self._shows_names(request):
            found = [metric for metric in found if not metric.name.endswith(PER_NAMESPACE)]
        return HttpResponse(render(found).encode(), CONTENT_TYPE)

    def _shows_names(self, request: HttpRequest) -> bool:
        """Whether metrics may be labelled with the names of top-level znodes."""
        words = self._subject.words()
        if self._config.admin.metrics_show_names or not words.is_serving or self._token.is_sent_by(request):
            return True
        try:
            return self._identify(request).can_find(words.server, ROOT)
        except AuthenticationError:
            return False

    def _problems(self) -> list[str]:
        """Why no clients are served. A member without a quorum lives, but is not ready."""
        if self._subject.words().is_serving:
            return []
        member = self._subject.member() if self._subject.member is not None else None
        reason = f"this member is {member.state}" if member is not None else "the server is starting or stopping"
        return [f"no clients are served: {reason}"]

    def _links(self, prefix: str) -> Iterator[str]:
        yield "<!DOCTYPE html><title>Commands</title>\n"
        for name in commands.names():
            yield f'<a href="{html.escape(prefix)}/{name}">{name}</a><br/>\n'


def _refuse(command: str, error: str, status: HTTPStatus) -> HttpResponse:
    return HttpResponse.of_json({"command": command, "error": error}, status)
